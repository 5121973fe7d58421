"""The entry point, which tells Tempest about the tests, the options and the service client."""

import pathlib
from typing import Any

from tempest import config
from tempest.test_discover import plugins

from .options import GROUP, OPTIONS


class Plugin(plugins.TempestPlugin):
    """The plugin ``apelora``."""

    def load_tests(self) -> tuple[str, str]:
        """Return the folder of the tests, and the folder from which they are imported."""
        package = pathlib.Path(__file__).resolve().parent
        return str(package / "tests"), str(package.parent)

    def register_opts(self, conf: Any) -> None:
        """Add the options to Tempest's configuration."""
        for group, options in OPTIONS.items():
            conf.register_opts(options, group=group)

    def get_opt_lists(self) -> list[tuple[str, list[Any]]]:
        """Return the options for the sample configuration."""
        return list(OPTIONS.items())

    def get_service_clients(self) -> list[dict[str, Any]]:
        """Describe the client, which each set of credentials then has as ``apelora.MaintenanceClient``."""
        client = {
            "name": GROUP,
            "service_version": GROUP,
            "module_path": "apelora_tempest.client",
            "client_names": ["MaintenanceClient"],
        }
        return [client | config.service_client_config(GROUP)]
