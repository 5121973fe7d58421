"""A pytest plugin for stories: tests that share a lab and depend on each other, marked with `story`.

Selecting one step selects the whole story, in its order and on one pytest-xdist worker.
"""

import collections
import re

import pytest

# The steps of each story by node id, before any selection.
STEPS = collections.defaultdict(dict)


def slug(title):
    """Turns a title into a test id that `-k` can match."""
    return re.sub(r"\W+", "_", title).strip("_")


def scenarios(cases, marks=()):
    """Turns (title, function) pairs into the parameters of independent tests."""
    return [pytest.param(case, id=slug(title), marks=marks) for title, case in cases]


def story(lab, cases, marks=()):
    """Turns (title, step) pairs into the parameters of one story, for `steps`. `lab` is the lab fixture's parameter."""
    marks = [pytest.mark.story(lab), *marks]
    return [pytest.param(lab, step, id=f"{slug(lab)}-{slug(title)}", marks=marks) for title, step in cases]


def steps(*stories):
    """Parametrizes a test with the fixture `lab`, which lasts for one story, and with `step`."""
    parameters = [step for story in stories for step in story]
    return pytest.mark.parametrize(("lab", "step"), parameters, indirect=["lab"], scope="module")


def story_of(item):
    marker = item.get_closest_marker("story")
    return marker and slug(" ".join([item.parent.name, *marker.args]))


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem():
    made = yield
    for item in made if isinstance(made, list) else []:
        if name := story_of(item):
            item.add_marker(pytest.mark.xdist_group(name))
            STEPS[name][item.nodeid] = item
    return made


def complete_stories(items):
    stories = [STEPS[name].values() if (name := story_of(item)) else [item] for item in items]
    items[:] = dict.fromkeys(step for story in stories for step in story)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    """Completes a selection by node ids before pytest-xdist reads it. For -k, each step has the names of all."""
    complete_stories(items)
    for story in STEPS.values():
        for item in story.values():
            item.extra_keyword_matches.update(step.name for step in story.values())
    return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """Completes a selection by --last-failed or --deselect."""
    complete_stories(session.items)
