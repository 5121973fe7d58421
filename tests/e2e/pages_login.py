"""Logging in on the pages in a real browser, with the people of a real Keystone.

It needs what identity.py needs, and Chromium.
"""
from playwright.sync_api import expect

from browser import PHONE, Browser, looks_good
from harness import ROOT, equal
from identity import NODE, People, keystone, persona

SHOTS = ROOT / '.work' / 'pages'


def fill(page, name, project='', password=None):
    page.get_by_label('User name').fill(name)
    page.get_by_label('Password').fill(password or persona(name)['password'])
    if project:
        if not page.get_by_label('Project').is_visible():
            page.get_by_text('Project and domain').click()
        page.get_by_label('Project').fill(project)
    page.get_by_role('button', name='Log in').click()


def without_status(page):
    """What the browser complained about, without the refusals that it reports itself."""
    return [text for text in page.complaints if '401' not in text]


def an_operator():
    """Logs in, acts, follows a link of another site, and is told when the session has ended."""
    with People() as people, Browser() as browser:
        page = browser.open(people.server.url)
        page.goto(f'/ui/nodes/{NODE}')
        looks_good(page, SHOTS / 'login', full=False)
        fill(page, 'system-admin', password='wrong')
        expect(page.get_by_role('alert')).to_contain_text('Keystone refused it.')
        expect(page.get_by_label('User name')).to_have_value('system-admin')
        fill(page, 'system-admin')
        expect(page).to_have_url(f'{people.server.url}/ui/nodes/{NODE}')
        expect(page.locator('.who')).to_contain_text('system-admin')
        expect(page.locator('#live')).to_have_text('live')

        page.get_by_text('Add a hold', exact=True).click()
        page.get_by_label('Reason').fill('fan 2')
        page.get_by_label('Reason').press('Enter')
        expect(page.locator('#notice')).to_contain_text('The hold was added.')
        equal(page.evaluate('document.cookie'), '', 'scripts cannot read the session')

        chat = page.context.new_page()
        chat.set_content(f'<a href="{people.server.url}/ui/holds">the alert</a>')
        chat.get_by_text('the alert').click()
        expect(chat.locator('h1')).to_have_text('1 node is out of service.')

        [session] = [one for one in page.context.cookies() if one['name'] == 'apelora_session']
        equal((session['httpOnly'], session['sameSite'], session['path']), (True, 'Strict', '/ui/'), 'the cookie')
        page.get_by_text('Add a hold', exact=True).click()
        page.get_by_label('Reason').fill('not sent yet')
        chat.get_by_role('button', name='Log out').click()
        expect(chat.locator('h1')).to_have_text('Log in')
        refused = people.server.api(headers={'X-Auth-Token': session['value']})('GET', '/v1/nodes')
        equal(refused.status, 401, 'the token ended with the session')
        people.owner.add('hardware_failure', 'a change that the page hears of')
        page.bring_to_front()
        expect(page.locator('#live')).to_have_text('logged out, log in again')
        expect(page.get_by_label('Reason')).to_have_value('not sent yet')
        equal(without_status(page), [], 'complaints')


def a_lessee():
    """Sees the leased node and no server."""
    with People() as people, Browser() as browser:
        people.operator.add('operator_hold', 'by an operator')
        page = browser.open(people.server.url, viewport=PHONE)
        page.goto('/')
        fill(page, 'lessee-a-admin')
        expect(page.get_by_role('alert')).to_contain_text('name your project')
        fill(page, 'lessee-a-admin', project='lessee-a')
        expect(page.locator('h1')).to_have_text('1 node is out of service.')
        equal(page.locator('nav[aria-label=Pages] a').all_inner_texts(), ['Holds', 'Nodes'], 'the navigation')
        page.goto(f'/ui/nodes/{NODE}')
        expect(page.locator('#now')).to_contain_text('You cannot release it.')
        equal(page.goto('/ui/audit').status, 403, 'the audit trail')
        equal([text for text in without_status(page) if '403' not in text], [], 'complaints')


CASES = [('an operator logs in and out', an_operator), ('a lessee logs in', a_lessee)]
