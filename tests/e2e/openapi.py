"""Requests that schemathesis makes from /openapi.json, valid and invalid ones, against `apelora demo`.

No answer may be a server error. Status, media type and body must be those that the document names.
"""
import subprocess

from demo import Demo
from harness import ROOT, Work

CHECKS = 'not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance'


def configuration(demo):
    """Most requests are about what exists. Otherwise nearly all answers would be 404."""
    api = demo.api()
    holds = api.must(200, 'GET', '/apelora/v1/maintenance').json['maintenance']
    known = {'node_ident': ['rack1-n1', 'rack1-n2', 'rack2-n1', 'rack2-n2', 's1', 's3'],
             'member': ['s1', 's2', 's3', 's4'],
             'entry_uuid': [hold['entry']['uuid'] for hold in holds],
             'driver_name': ['fake-hardware'],
             'state': ['power', 'provision']}
    lines = [f'[dictionaries.{name}]\nvalues = {values}\n' for name, values in known.items()]
    lines += ['[parameters]'] + [f'"path.{name}" = {{ dictionary = "{name}", probability = 0.8 }}' for name in known]
    lines += ['"header.X-OpenStack-Ironic-API-Version" = { dictionary = "version", probability = 0.8 }']
    lines = ['[dictionaries.version]\nvalues = ["1.116", "latest", "1.1"]\n', *lines]
    return '\n'.join(lines)


def document(*options):
    with Work() as folder, Demo() as demo:
        settings = folder / 'schemathesis.toml'
        settings.write_text(configuration(demo))
        program = ROOT / '.work/venv-openapi/bin/schemathesis'
        done = subprocess.run([program, '--config-file', settings, 'run', f'{demo.url}/openapi.json', '--checks', CHECKS,
                               # The server would connect to the addresses that schemathesis makes up.
                               '--exclude-operation-id', 'AddTarget',
                               '--no-color', '--warnings', 'off', *options],
                              cwd=folder, text=True, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if done.returncode != 0:
            raise AssertionError(done.stdout + done.stderr)
        print('\n'.join(f'# {line}' for line in done.stdout.splitlines()[-12:]))
