"""Reads the client's request, and builds errors in Ironic's form."""

import io
import json
import urllib.parse

import webob
from oslo_config import cfg


def headers(request: webob.Request) -> dict[str, str]:
    """Return the client's headers, and those from which Apelora builds its links and matches access rules."""
    environ = request.environ
    prefix, path = (
        urllib.parse.quote(environ.get(key, ""), encoding="latin-1") for key in ("SCRIPT_NAME", "PATH_INFO")
    )
    more = {"X-Forwarded-Proto": environ["wsgi.url_scheme"]}
    if prefix:
        more["X-Forwarded-Prefix"] = prefix
    own = {"Apelora-Client-Request": f"{request.method} {prefix}{path}"}
    # Apelora limits wrong passwords by the client's address. Only a proxy on this host may name another one.
    is_local = request.remote_addr in ("127.0.0.1", "::1", "::ffff:127.0.0.1")
    if request.remote_addr:
        (more if is_local else own)["X-Forwarded-For"] = request.remote_addr
    return {**more, **request.headers, **own}


def read_body(request: webob.Request) -> bytes | None:
    """Read the body and leave it readable for Ironic. None if it is larger than Ironic permits."""
    limit = 1024 * getattr(getattr(cfg.CONF, "api", None), "max_json_body_size", 1024)
    length = request.content_length
    if length is None and "HTTP_TRANSFER_ENCODING" not in request.environ:
        return b""
    # A web server may pass on a negative length, and then reads without end.
    if length is not None and not 0 <= length <= limit:
        return None
    environ = request.environ
    body: bytes = environ["wsgi.input"].read(limit + 1 if length is None else length)
    if len(body) > limit:
        return None
    environ["wsgi.input"] = io.BytesIO(body)
    environ["CONTENT_LENGTH"] = str(len(body))
    environ.pop("HTTP_TRANSFER_ENCODING", None)
    return body


def failure(status: int, text: str) -> webob.Response:
    """Return an error in Ironic's form."""
    fault = {"faultcode": "Client" if status < 500 else "Server", "faultstring": text, "debuginfo": None}
    return webob.Response(
        status=status, content_type="application/json", body=json.dumps({"error_message": json.dumps(fault)}).encode()
    )


def explain(response: webob.Response, done: str) -> webob.Response:
    """Add to an error which part of the request was carried out."""
    if response.status_code < 400:
        return response
    try:
        fault = json.loads(response.json["error_message"])
        text = fault.get("faultstring") or fault.get("description") or response.status
    except (ValueError, TypeError, KeyError, AttributeError):
        text = response.status
    return failure(response.status_code, f"{done}: {text}")
