"""The pages in a real browser, against `apelora demo`: every page in light, dark and at phone width, a failure that is
watched to its end, what a person changes, and the keyboard alone.

Pictures of all pages are in .work/pages/. To renew those of the documents:
    cp .work/pages/{failure,holds}-light.webp docs/images/
"""
import datetime
import re
import signal
import zoneinfo

from playwright.sync_api import expect

from browser import PHONE, Browser, is_fit, looks_good, tab_to
from demo import Demo
from harness import ROOT, Api, equal, eventually
from web.clusters import large_cluster, small_cluster

SHOTS = ROOT / '.work' / 'pages'
PAGES = {'servers': '/ui/', 'server': '/ui/servers/s1', 'instances': '/ui/instances', 'holds': '/ui/holds',
         'nodes': '/ui/nodes', 'node': '/ui/nodes/rack2-n2', 'audit': '/ui/audit', 'settings': '/ui/settings', 'api': '/ui/api',
         'capacity': '/ui/capacity?fails=s3', 'incidents': '/ui/incidents', 'availability': '/ui/availability',
         'planned': '/ui/holds?planned=true', 'document': '/ui/docs/pages', 'missing': '/ui/nothing'}
TYPED_1_1 = {'OpenStack-API-Version': 'baremetal-maintenance 1.1'}
PROTECTED = '4 of 4 servers are protected. No action required.'


class Pages(Demo):
    """A running demo, and a browser."""

    def __enter__(self):
        super().__enter__()
        self.browser = Browser().__enter__()
        return self

    def __exit__(self, *failure):
        self.browser.__exit__()
        super().__exit__(*failure)

    def open(self, **settings):
        return self.browser.open(self.url, **settings)

    def wait_until_protected(self):
        eventually(lambda: self.api()('GET', '/apelora/v1/status').json['level'] == 'protected', 120, 'protection')


def every_page():
    """Every page fits its window and can be used by all, with and without the script."""
    with Pages() as demo:
        demo.wait_until_protected()
        page = demo.open()
        for name, path in PAGES.items():
            status = page.goto(path).status
            equal(status, 404 if name == 'missing' else 200, path)
            expect(page.locator('h1')).to_have_count(1)
            expect(page.locator('#live')).to_have_text('live')
            equal(page.title().startswith(PROTECTED), True, f'the title of {path}')
            looks_good(page, SHOTS / name, full=name not in ('settings', 'document'))
        page.goto('/ui/instances')
        page.get_by_text('Search and filter').click()
        page.get_by_label('Search').fill('db2')
        page.get_by_label('Search').press('Enter')
        expect(page.locator('#instances tbody tr')).to_have_text([re.compile('db2shops3RunningMoves to s')])
        # The browser itself reports the status of the missing page.
        equal([text for text in page.complaints if '404' not in text], [], 'complaints')
        plain = demo.open(java_script_enabled=False)
        plain.goto('/')
        expect(plain).to_have_url(f'{demo.url}/ui/')
        expect(plain.locator('#live')).to_contain_text('as of ')


def failure():
    """A failure is watched to its end on an open page, which is never reloaded."""
    with Pages() as demo:
        page = demo.open()
        page.goto('/ui/')
        title = page.locator('h1')
        expect(title).to_have_text(PROTECTED)
        other_tab = demo.open()
        other_tab.goto('/ui/holds')
        page.get_by_role('button', name='Break s3').click()
        expect(page.locator('#notice')).to_contain_text('Done.')
        expect(page).to_have_url(f'{demo.url}/ui/')
        page.evaluate('window.isSamePage = true')
        expect(title).to_have_text(
        's3 is offline: it will be fenced by its BMC unless it comes back. 6 instances are down. No action required yet.')
        expect(page.locator('#findings li', has_text='it will be fenced by its BMC in').get_by_role('button')).to_have_text(
            'Stop the countdown: lock s3')
        expect(page.locator('.fleet a.failed')).to_have_count(1)
        looks_good(page, SHOTS / 'silent')
        outcome = 's3 is fenced (BMC power-off). 2 instances are down. Action required.'
        expect(title).to_have_text(outcome)
        expect(page.locator('#affected dd')).to_have_text(['cache licence', 'batch', re.compile(r'^build on s\d shop/db2 on s\d shop/queue on s\d')])
        expect(other_tab).to_have_title(re.compile(f'^{re.escape(outcome)}'))
        other_tab.close()
        steps = page.locator('#failure-s3 .steps')
        expect(steps).to_contain_text('Instances run on other servers (done)')
        expect(steps).to_contain_text('You repair it and power it on (action required)')
        counts = [int(re.search(r'(\d+) instance', text)[1]) for text in page.locator('.fleet li').all_inner_texts()]
        equal(sum(counts), len(demo.api()('GET', '/apelora/v1/instances').json['instances']), 'each instance counts once')
        expect(steps).to_contain_text(re.compile(r'Instances run on other servers \(done\)[0-9:]+ \+\d:\d\d'))
        expect(page.locator('#findings').get_by_role('link', name='Open the BMC of s3')).to_be_visible()
        expect(page.locator('#lanes h2')).to_have_text('Last 12 minutes')
        page.evaluate('document.querySelector("#notice")?.remove()')
        looks_good(page, SHOTS / 'failure')
        # What the reader unfolds and types stays while the page goes on.
        page.get_by_role('link', name='Everything about s3').click()
        page.evaluate('window.isSamePage = true')
        guards = page.locator('#guards')
        guards.locator('summary').click()
        demo.play('heal', 's3')
        expect(title).to_have_text('s3 is online, but not protected.')
        expect(guards).to_have_attribute('open', '')
        equal(page.evaluate('window.isSamePage'), True, 'the page was not reloaded')
        morning_after(demo)
        equal(page.complaints, [], 'complaints')
        demo.process.send_signal(signal.SIGINT)
        expect(page.locator('#live')).to_contain_text('not live since')
        expect(page).to_have_title(re.compile('^Not live'))


def morning_after(demo):
    """After the repair of s3, the pages still tell its incident, also without the script."""
    page = demo.open()
    page.goto('/ui/')
    expect(page.locator('#latest li').first).to_contain_text(re.compile('s3 was offline for .* 5 instances were down .* 1 instance was left stopped'))
    expect(page.locator('#away-s3')).to_contain_text(re.compile('batch build shop/db2 shop/queue.*move-back s3'))
    looks_good(page, SHOTS / 'repaired')
    page.get_by_role('link', name='What happened to s3').click()
    looks_good(page, SHOTS / 'incident')
    plain = demo.open(java_script_enabled=False)
    plain.goto(page.url)
    expect(plain.locator('#steps .milestone .what')).to_have_text([
        's3 answers for the last time.', re.compile('^s3 is fenced'), '3 instances run again on other servers.', 's3 is back.'])
    expect(plain.locator('#instances tr', has_text='licence')).to_contain_text('It came back with s3.')
    expect(plain.locator('#instances tr', has_text='batch')).to_contain_text('left stopped')
    plain.get_by_text('As Markdown').click()
    expect(plain.locator('pre.report')).to_contain_text('# Failure of s3')
    page.goto('/ui/availability')
    expect(page.locator('h1')).to_have_text('6 instances had unplanned downtime. 1 instance is still stopped.')
    looks_good(page, SHOTS / 'downtime')
    equal(page.complaints, [], 'complaints')


def countdown():
    """The lock beside the countdown prevents the power-off, and the failure stays a failure."""
    with Pages() as demo:
        demo.wait_until_protected()
        page = demo.open()
        page.goto('/ui/')
        demo.play('cut', 's2')
        page.get_by_role('button', name='Stop the countdown: lock s2').click()
        expect(page.locator('#work')).to_contain_text('I am looking at it')
        expect(page.locator('h1')).to_have_text('s2 is offline and locked.')
        expect(page.locator('#decision')).to_contain_text('Apelora does not power it off.')


def planned_reboot():
    """A locked server that falls silent is planned work, and the reason for it stays text."""
    with Pages() as demo:
        demo.wait_until_protected()
        page = demo.open(timezone_id='Europe/Berlin')
        page.goto('/ui/servers/s2')
        page.get_by_text('Begin work on s2').click()
        page.get_by_label('What work are you doing?').fill('new disk, see `HW-3801`\u202e')
        page.get_by_role('button', name='Begin').click()
        demo.play('break', 's2')
        expect(page.locator('h1')).to_have_text('s2 is offline and locked.')
        expect(page.locator('#work bdi').last).to_have_text('new disk, see `HW-3801`')
        expect(page.get_by_role('button', name='s2 is off…')).to_be_hidden()
        expect(page.locator('main')).not_to_contain_text('UTC')
        page.goto('/ui/')
        expect(page.locator('h1')).to_contain_text('s2 is in planned maintenance.')
        expect(page.locator('.now.wrong, .state.wrong')).to_have_count(0)
        looks_good(page, SHOTS / 'work')
        equal(page.complaints, [], 'complaints')


def changes():
    """A person adds and releases holds, and confirms a server off that nobody may switch off."""
    with Pages() as demo:
        page = demo.open()
        page.goto('/ui/')
        for server in ('s3', 's4'):
            page.get_by_role('button', name=f'Break {server}').click()
            expect(page.get_by_role('button', name=f'Repair {server}')).to_be_visible()

        page.goto('/ui/nodes/rack1-n1')
        page.get_by_text('Add a hold', exact=True).click()
        page.get_by_label('Reason').fill('fan 2, HW-1')
        # What is typed stays while the page updates itself.
        with page.expect_response(lambda response: response.request.resource_type == 'fetch'):
            demo.hold('rack2-n1')
        expect(page.get_by_label('Reason')).to_have_value('fan 2, HW-1')
        page.get_by_label('Reason').press('Enter')
        expect(page.locator('#notice')).to_contain_text('The hold was added.')
        row = page.locator('#holds tr', has_text='fan 2, HW-1')
        row.get_by_role('button', name='Release').click()
        expect(page.locator('#notice')).to_contain_text('Released.')
        expect(row).to_have_count(0)
        page.goto('/ui/audit')
        expect(page.locator('main')).to_contain_text('Hold released')

        page.goto('/ui/holds')
        # Two of the three holds of rack2-n2.
        for reference in ('CHG-2188', 'INC-512'):
            page.get_by_role('checkbox', name=f'All of {reference}').check()
        page.get_by_role('button', name='Release the chosen').click()
        expect(page.locator('h1')).to_have_text('Release 2 holds? Their node stays out of service.')
        looks_good(page, SHOTS / 'release')
        page.get_by_label('that I did not add').check()
        page.get_by_role('button', name='Release 2 holds').click()
        expect(page.locator('h1')).to_have_text('Released 2 holds. 1 node stayed out of service.')

        page.goto('/ui/servers/s4')
        page.get_by_role('button', name='s4 is off…').click()
        dialog = page.get_by_role('dialog')
        expect(dialog).to_be_visible()
        dialog.get_by_label('Type the name').fill('s3')
        dialog.get_by_label('How do you know').fill('both power cables pulled')
        dialog.get_by_role('checkbox').check()
        looks_good(page, SHOTS / 'confirm', full=False)
        dialog.get_by_role('button', name='s4 is off').click()
        expect(page.locator('#notice')).to_contain_text('You typed s3')
        with page.expect_response(lambda response: response.request.resource_type == 'fetch'):
            demo.hold('rack1-n2')
        expect(page.get_by_label('How do you know')).to_have_value('both power cables pulled')
        looks_good(page, SHOTS / 'refused')
        page.get_by_label('Type the name').fill('s4')
        page.get_by_role('checkbox').check()
        page.get_by_role('button', name='s4 is off').click()
        expect(page.locator('#notice')).to_contain_text('Your confirmation was recorded.')
        # The browser itself reports the status of the refusal.
        equal([text for text in page.complaints if '400' not in text], [], 'complaints')


def many_holds():
    """Among 220 holds, a change is found, released with three clicks, and the page says what still holds its nodes."""
    with Pages() as demo:
        api = Api(demo.port, headers=TYPED_1_1)
        for number in range(1, 208):
            name = f'row-c-{number:03}'
            api.must(201, 'POST', '/v1/nodes', {'driver': 'fake-hardware', 'name': name})
            hold = {'type': 'operator_hold', 'reason': 'row C power', 'reference': 'CHG-2211'}
            api.must(201, 'POST', f'/v1/nodes/{name}/maintenance', hold)
        lock = {'type': 'power_lock', 'reason': 'new disk', 'until': '2020-01-01T09:00:00Z'}
        api.must(201, 'POST', '/v1/nodes/row-c-007/maintenance', lock)
        page = demo.open()
        page.goto('/ui/')
        expect(page.locator('#latest')).to_contain_text('207 nodes: Hold added (CHG-2211): row C power.')
        page.goto('/ui/holds')
        expect(page.locator('h1')).to_contain_text('1 hold is overdue.')
        looks_good(page, SHOTS / 'many-holds')
        page.get_by_role('link', name='CHG-2211').click()
        page.get_by_role('link', name='Next page').click()
        expect(page.locator('#pages')).to_contain_text('Page 2 of 5')
        looks_good(page, SHOTS / 'one-change', full=False)
        page.set_viewport_size(PHONE)
        page.locator('tbody tr').last.scroll_into_view_if_needed()
        expect(page.get_by_role('button', name='Release all 207…')).to_be_in_viewport(ratio=1)

        plain = demo.open(java_script_enabled=False)
        plain.goto('/ui/holds')
        plain.get_by_role('checkbox', name='All of CHG-2211').check()
        plain.get_by_role('button', name='Release the chosen').click()
        expect(plain.locator('h1')).to_have_text('Release 207 holds? 206 nodes return to service, 1 stays out.')

        page.get_by_role('button', name='Release all 207…').click()
        looks_good(page, SHOTS / 'release-many')
        page.get_by_role('button', name='Release 207 holds').click()
        result = 'Released 207 holds. 206 nodes returned to service. 1 node stayed out of service.'
        expect(page.locator('h1')).to_have_text(result)
        expect(page.locator('#live')).to_have_text('live')
        updates = "performance.getEntriesByType('resource').filter(one => one.initiatorType === 'fetch').length"
        before = page.evaluate(updates)
        demo.hold('rack1-n3')
        eventually(lambda: page.evaluate(updates) > before, 120, 'an update of the page')
        looks_good(page, SHOTS / 'released')
        expect(page.locator('h1')).to_have_text(result)
        expect(page.locator('#chosen tr', has_text='stayed out of service')).to_contain_text('new disk')
        equal(page.complaints, [], 'complaints')


def local_times():
    """Typed times mean the zone that their label names, in winter and in summer, with and without the script."""
    with Pages() as demo:
        def planned():
            answer = Api(demo.port, headers=TYPED_1_1).must(200, 'GET', '/v1/nodes/rack1-n3/maintenance?planned=true')
            return [entry['extra'] for entry in answer.json['maintenance']]

        def fill(page, zone, start, end):
            page.goto('/ui/nodes/rack1-n3')
            page.get_by_text('Add a hold', exact=True).click()
            page.get_by_label('Type').select_option('scheduled_window')
            page.get_by_label('Reason', exact=True).fill('row C power')
            page.get_by_label(f'From, for a window ({zone})').fill(start)
            page.get_by_label(f'Until ({zone})').fill(end)

        page = demo.open(timezone_id='Europe/Berlin')
        # The clocks are changed on 29 March and 25 October 2099.
        for start, problem in [('2099-03-29T02:30', 'does not exist'), ('2099-10-25T02:30', 'occurs twice')]:
            fill(page, 'Europe/Berlin', start, '2099-12-01T00:00')
            message = page.get_by_label('From, for a window').evaluate('field => field.validationMessage')
            equal(problem in message, True, f'{start}: {message}')
        fill(page, 'Europe/Berlin', '2099-03-28T22:00', '2099-03-28T06:00')
        page.get_by_role('button', name='Add').click()
        expect(page.locator('#notice')).to_contain_text('Check “Until”: the end must be later than the start.')
        expect(page.get_by_label('From, for a window')).to_have_value('2099-03-28T22:00')
        looks_good(page, SHOTS / 'window-refused')
        page.get_by_label('Until').fill('2099-03-29T06:00')
        page.get_by_role('button', name='Add').click()
        expect(page.locator('#planned')).to_contain_text(re.compile('28 Mar 2099 22:00.*until 29 Mar 2099 06:00'))
        equal(planned(), [{'from': '2099-03-28T21:00:00+00:00', 'until': '2099-03-29T04:00:00+00:00'}], 'the window')
        page.get_by_text('Change', exact=True).click()
        page.get_by_label('New end').fill('2099-03-29T08:00')
        looks_good(page, SHOTS / 'window')
        page.get_by_role('button', name='Save').click()
        expect(page.locator('#notice')).to_contain_text('The hold was changed.')
        plain = demo.open(timezone_id='Europe/Berlin', java_script_enabled=False)
        fill(plain, 'UTC', '2099-07-01T22:00', '2099-07-02T02:00')
        plain.get_by_role('button', name='Add').click()
        expect(plain.locator('#notice')).to_contain_text('The hold was added.')
        equal(planned(), [{'from': '2099-03-28T21:00:00+00:00', 'until': '2099-03-29T06:00:00+00:00'},
                          {'from': '2099-07-01T22:00:00+00:00', 'until': '2099-07-02T02:00:00+00:00'}], 'the windows')

        page.goto('/ui/holds')
        page.get_by_role('link', name='Planned windows').click()
        page.get_by_role('button', name='Cancel all 4…').click()
        page.get_by_label('that I did not add').check()
        page.get_by_role('button', name='Cancel 4 windows').click()
        expect(page.locator('h1')).to_have_text('Cancelled 4 planned windows.')

        page.goto('/ui/audit?node=rack1-n3')
        newest = page.locator('#rows li').first
        expect(newest).to_contain_text('Scheduled window cancelled')
        row = newest.get_attribute('id')
        at = datetime.datetime.fromisoformat(newest.locator('.at time').get_attribute('datetime'))
        minute = at.astimezone(zoneinfo.ZoneInfo('Europe/Berlin')).strftime('%Y-%m-%dT%H:%M')
        expect(newest.locator('.at')).to_contain_text(minute[-5:])
        for label, rows in [('From', 1), ('Before', 0)]:
            page.goto('/ui/audit?node=rack1-n3')
            page.get_by_label(f'{label} (Europe/Berlin)').fill(minute)
            page.get_by_role('button', name='Show').click()
            page.wait_for_url(re.compile('00.000Z'))
            expect(page.get_by_label(f'{label} (Europe/Berlin)')).to_have_value(minute)
            expect(page.locator(f'#{row}')).to_have_count(rows)
        # The browser itself reports the status of the refusal.
        equal([text for text in page.complaints if '400' not in text], [], 'complaints')


def keyboard():
    """Everything can be reached and done with the keyboard alone."""
    with Pages() as demo:
        page = demo.open()
        page.goto('/ui/nodes/rack1-n1')
        page.keyboard.press('Tab')
        expect(page.locator(':focus')).to_have_text('Skip to the content')
        tab_to(page, '#add-hold summary')
        page.keyboard.press('Enter')
        tab_to(page, 'input[name=reason]')
        page.keyboard.type('noisy fan')
        page.keyboard.press('Enter')
        expect(page.locator('#notice')).to_contain_text('The hold was added.')
        tab_to(page, '#holds button')
        page.keyboard.press('Enter')
        expect(page.locator('#notice')).to_contain_text('Released.')

        for server in ('s3', 's4'):
            demo.play('break', server)
        page.goto('/ui/servers/s4')
        expect(page.get_by_role('button', name='s4 is off…')).to_be_visible()
        tab_to(page, '[popovertarget]')
        page.keyboard.press('Enter')
        expect(page.get_by_role('dialog')).to_be_visible()
        is_fit(page, 'the dialog')
        page.keyboard.press('Escape')
        expect(page.get_by_role('dialog')).to_be_hidden()
        equal(page.complaints, [], 'complaints')


def manual():
    """The manual is searched on a phone without the script, and its samples of output are not cut off."""
    with Pages() as demo:
        plain = demo.open(viewport=PHONE, java_script_enabled=False)
        plain.goto('/ui/docs/')
        plain.get_by_label('Search the documents').fill('certificate_ends')
        plain.get_by_label('Search the documents').press('Enter')
        plain.locator('.results').get_by_role('link', name='The codes').click()
        expect(plain.locator('tr:target')).to_contain_text('certificate_ends')
        for cell in plain.locator('tr:target td:not(:empty)').all():
            expect(cell).to_be_in_viewport(ratio=0.99)

        page = demo.open()
        page.goto('/ui/docs/search?text=closed+valves')
        expect(page.locator('.results mark').first).to_be_visible()
        looks_good(page, SHOTS / 'search', full=False)
        page.goto(plain.url)
        looks_good(page, SHOTS / 'codes', full=False)
        page.goto('/ui/docs/runbooks/night')
        looks_good(page, SHOTS / 'runbook', full=False)
        cut_off = 'lines => lines.filter(line => line.scrollWidth > line.clientWidth).map(line => line.textContent)'
        expect(page.locator('pre span').first).to_be_visible()
        equal(page.locator('pre span').evaluate_all(cut_off), [], 'lines that are cut off')
        page.set_viewport_size(PHONE)
        equal(page.locator('pre span:not(.aligned)').evaluate_all(cut_off), [], 'sentences that are cut off on a phone')
        equal(page.complaints, [], 'complaints')


def another_site():
    """A web page of another site changes nothing, neither by a form nor by a request to the API."""
    with Pages() as demo:
        holds = demo.api().must(200, 'GET', '/apelora/v1/maintenance').json
        page = demo.open()
        page.set_content(f'<form method="post" action="{demo.url}/ui/nodes/rack1-n1"><input name="type" value="operator_hold">'
                         '<input name="reason" value="x"><button name="action" value="add">Win a prize</button></form>')
        page.evaluate("""url => fetch(url, {method: 'POST', mode: 'no-cors', body: '{"type": "operator_hold"}'})""",
                      f'{demo.url}/v1/nodes/rack1-n1/maintenance')
        page.get_by_role('button').click()
        expect(page.locator('h1')).to_have_text('Nothing was changed.')
        equal(demo.api().must(200, 'GET', '/apelora/v1/maintenance').json, holds, 'the holds')


CASES = [('a failure, watched to its end', failure), ('every page, light, dark and at phone width', every_page),
         ('three servers, messages and the switch', small_cluster), ('two of 50 servers fail', large_cluster),
         ('the lock that stops a countdown', countdown), ('a planned reboot', planned_reboot),
         ('what a person changes', changes), ('the keyboard alone', keyboard),
         ('many holds', many_holds), ('times in the zone of the browser', local_times),
         ('the manual and its search', manual), ('a web page of another site', another_site)]
