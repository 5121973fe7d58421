"""The plugin's options in ``tempest.conf``."""

from oslo_config import cfg

GROUP = "apelora"

OPTIONS: dict[str, list[cfg.Opt]] = {
    "service_available": [
        cfg.BoolOpt("apelora", default=True, help="Whether the Bare Metal service has typed maintenance entries."),
    ],
    GROUP: [
        cfg.StrOpt("catalog_type", default="baremetal", help="The type of the Bare Metal service in the catalog."),
        cfg.StrOpt(
            "endpoint_type",
            default="public",
            choices=["public", "internal", "admin"],
            help="The interface of the endpoint in the catalog.",
        ),
        cfg.StrOpt("region", default="", help="The region of the endpoint. If empty, [identity] region is used."),
        cfg.StrOpt("driver", default="fake-hardware", help="The driver of the nodes that the tests create."),
        cfg.StrOpt(
            "max_version",
            default="1.1",
            choices=["1.0", "1.1"],
            help="The highest version of the typed maintenance API to test. Tests of later versions are skipped.",
        ),
    ],
}
"""The options by their group."""
