"""The valve with the real program and nft, judged by the frames that reach the switch: valve.py [--long] [WORD...]

All scenarios run at once, because they mostly wait for leases to end. WORDs choose those whose name has one of them.
APELORA_TEST_NFT_SYSTEM names the folder of a Debian system whose nft is used instead of this machine's.
"""

import sys

import valve_checks
import valve_closing
import valve_host
import valve_operator
import valve_processes
from harness import report
from valve_lab import isolate

PARTS = (valve_closing, valve_processes, valve_operator, valve_host)
SCENARIOS = [it for part in PARTS for it in valve_checks.SCENARIOS if it[1].__module__ == part.__name__]

if __name__ == "__main__":
    isolate()
    words = [word for word in sys.argv[1:] if word != "--long"]
    chosen = [it for it in SCENARIOS if not words or any(word in it[0] for word in words)]
    report(chosen, at_once=len(chosen))
