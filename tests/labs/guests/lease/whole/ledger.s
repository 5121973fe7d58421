# The boot sector of the virtual machine. Like ledger.sh, each start counts on from the one before. Start N has the
# sector N of the disk, with two numbers of 32 bits: the one that it found, and its latest.
        .code16
        .intel_syntax noprefix
        .set ORIGIN, 0x7c00
        .set FOUND, 0x8000
        .set NUMBER, 0x8004

boot:   xor eax, eax
        mov ds, ax
        mov es, ax
        mov ss, ax
        mov sp, ORIGIN
        mov dword ptr [8 * 4], offset TICK
        sti
        mov di, 1               # the BIOS counts sectors from 1

search: mov ebp, eax
        inc di
        mov ah, 0x02            # read
        call disk
        mov eax, [NUMBER]
        test eax, eax
        jnz search
        mov [FOUND], ebp
        mov [NUMBER], ebp

count:  inc dword ptr [NUMBER]
        mov ah, 0x03            # write
        call disk
        mov cx, 36              # timer ticks of 55 ms
1:      hlt
        loop 1b
        jmp count

# Replaces the timer interrupt of the BIOS, which polls devices, and so takes a fifth of the member's processor.
tick:   push ax
        mov al, 0x20
        out 0x20, al
        pop ax
        iret
        .set TICK, tick - boot + ORIGIN

# Calls the disk function AH for the sector DI of the first disk, until that succeeds.
disk:   push ax
        mov al, 1
        mov bx, FOUND
        mov cx, di
        mov dx, 0x80
        int 0x13
        pop ax
        jc disk
        ret

        .org 510
        .word 0xaa55
