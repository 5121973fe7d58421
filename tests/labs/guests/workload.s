# The boot sector of the virtual machine. It does what workload.sh does, with the BIOS: it stores a number in the second
# sector of its disk, and reports it on QEMU's debug port. An operating system would take minutes to boot under two
# layers of emulation.
        .code16
        .intel_syntax noprefix
        .set ORIGIN, 0x7c00
        .set NUMBER, 0x8000
        .set WITNESS, 0xe9

boot:   xor ax, ax
        mov ds, ax
        mov es, ax
        mov ss, ax
        mov sp, ORIGIN
        sti
        rdtsc
        mov ebp, eax            # tells this start from others
        mov ah, 0x02            # read
        call disk
        jc halt

count:  inc dword ptr [NUMBER]
        mov ah, 0x03            # write
        call disk
        jc halt
        mov eax, ebp
        mov bl, ' '
        call print
        mov eax, [NUMBER]
        mov bl, '\n'
        call print
        mov cx, 6               # timer ticks of 55 ms
1:      hlt
        loop 1b
        jmp count

halt:   hlt
        jmp halt

# Calls the disk function AH for the second sector of the first disk. Sets the carry flag if that fails.
disk:   mov al, 1
        mov bx, NUMBER
        mov cx, 2
        mov dx, 0x80
        int 0x13
        ret

# Reports EAX as ten decimal digits, and then the character BL.
print:  mov esi, 10
        mov cx, si
1:      xor edx, edx
        div esi
        push dx
        loop 1b
        mov cx, si
1:      pop ax
        add al, '0'
        out WITNESS, al
        loop 1b
        mov al, bl
        out WITNESS, al
        ret

        .org 510
        .word 0xaa55
