"""Emits Ironic's notifications `baremetal.node.maintenance_set.*` for the changes that Apelora makes."""

import contextlib
import logging

import webob
from oslo_config import cfg

LOG = logging.getLogger(__name__)

ACTION = "maintenance_set"


class ConflictError(Exception):
    """Makes Ironic's code emit the notification of a failure."""


def maintenance_set(node: str, answer: webob.Response) -> None:
    """Emit `start`, then `end` or `error`, after Apelora has answered a change of a node's maintenance.

    Like Ironic, it emits nothing for a request that was invalid or not permitted. Only Apelora's answer shows that,
    so `start` comes after the change too. A failure is logged, because the change is made.
    """
    if not getattr(cfg.CONF, "notification_level", None) or (answer.status_code >= 300 and answer.status_code != 409):
        return
    try:
        emit(node, answer)
    except Exception:
        LOG.exception("Cannot emit baremetal.node.%s for node %s", ACTION, node)


def emit(node: str, answer: webob.Response) -> None:
    """Emit the notifications with Ironic's own code, so that they have the payload of the running release."""
    # Ironic imports the plugin while it sets up its API.
    from ironic import objects  # noqa: PLC0415
    from ironic.api.controllers.v1 import notification_utils  # noqa: PLC0415
    from ironic.common.context import RequestContext  # noqa: PLC0415
    from oslo_utils import uuidutils  # noqa: PLC0415

    context = RequestContext(request_id=answer.headers.get("Openstack-Request-Id"), overwrite=False)
    read = objects.Node.get_by_uuid if uuidutils.is_uuid_like(node) else objects.Node.get_by_name
    found = read(context, node)
    notification_utils.emit_start_notification(context, found, ACTION)
    with contextlib.suppress(ConflictError), notification_utils.handle_error_notification(context, found, ACTION):
        if answer.status_code == 409:
            raise ConflictError
        notification_utils.emit_end_notification(context, found, ACTION)
