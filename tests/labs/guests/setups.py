"""The combinations of storage and instance that the lab can form."""

import dataclasses
from typing import Literal


@dataclasses.dataclass(frozen=True)
class Setup:
    """What one saved cluster runs."""

    storage: Literal["lvmcluster", "ceph"]
    instance: Literal["container", "virtual-machine"]

    @property
    def name(self) -> str:
        return f"{self.storage}-{self.instance}"

    @property
    def is_large(self) -> bool:
        """Whether its guests need the large image and more memory."""
        return self != LVM_CONTAINER


LVM_CONTAINER = Setup("lvmcluster", "container")
LVM_VM = Setup("lvmcluster", "virtual-machine")
CEPH_CONTAINER = Setup("ceph", "container")
