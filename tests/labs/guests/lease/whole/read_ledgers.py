"""Prints what the instances have stored, as JSON. It runs outside the guests, with the image's Python and librbd.

read_ledgers.py MONITORS
"""

import json
import re
import struct
import sys

import rados
import rbd

SECTOR, STARTS = 512, 6

cluster = rados.Rados(conf={"mon_host": sys.argv[1], "auth_client_required": "none", "rados_osd_op_timeout": "120"})
cluster.connect()
pool = cluster.open_ioctx("shared")
entries = []
with rbd.Image(pool, "container_web", read_only=True) as disk:
    for kind, *numbers in re.findall(rb"LEDGER (\w+) (\d) +(\d+) +(\d+)\n", disk.read(0, disk.size())):
        entries.append([kind.decode(), *map(int, numbers)])
with rbd.Image(pool, "virtual-machine_vm.block", read_only=True) as disk:
    for start in range(1, STARTS + 1):
        entries.append(["vm", start, *struct.unpack("<II", disk.read(start * SECTOR, 8))])
print(json.dumps(entries))
