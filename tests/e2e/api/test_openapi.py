"""Collects openapi.py. The short form makes the same requests each time."""

import openapi

SHORT = ["--phases", "examples,coverage,fuzzing", "--max-examples", "20", "--generation-deterministic"]


def test_every_answer_is_one_that_openapi_json_names(is_long):
    openapi.document(*(["--max-time", "600"] if is_long else SHORT))
