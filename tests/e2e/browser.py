"""Headless Chromium for the suites, and what must hold for every page that it opens."""
import base64
import shutil

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

from harness import equal

# Without these, Chromium asks hosts of its own in the background.
ARGUMENTS = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
             '--disable-component-update', '--disable-sync']
DESKTOP = {'width': 1280, 'height': 800}
PHONE = {'width': 390, 'height': 844}
# Window and colours of each picture. The last one is how a page is opened.
LOOKS = {'phone': (PHONE, 'light'), 'dark': (DESKTOP, 'dark'), 'light': (DESKTOP, 'light')}
# A picture of the documents is not larger.
PICTURE_MAX = 150_000
# Actions of the cluster take up to a minute; this only ends a run that hangs.
PATIENCE_MS = 300_000
expect.set_options(timeout=PATIENCE_MS)


class Browser:
    """A running Chromium."""

    def __enter__(self):
        self.playwright = sync_playwright().start()
        self.chromium = self.playwright.chromium.launch(executable_path=shutil.which('chromium'), args=ARGUMENTS)
        return self

    def __exit__(self, *_failure):
        self.chromium.close()
        self.playwright.stop()

    def open(self, url, viewport=None, **settings):
        """A page that notes console messages, script errors and requests to other hosts."""
        page = self.chromium.new_context(base_url=url, viewport=viewport or DESKTOP, **settings).new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.complaints = []
        page.on('console', lambda message: page.complaints.append(message.text))
        page.on('pageerror', lambda error: page.complaints.append(str(error)))
        page.on('request', lambda request: request.url.startswith(url) or page.complaints.append(request.url))
        return page


def is_fit(page, what):
    """The page fits its window, and axe-core finds nothing serious for people who cannot see, or not well."""
    equal(page.evaluate('document.documentElement.scrollWidth <= innerWidth'), True, f'{what} fits')
    found = Axe().run(page).response['violations']
    serious = [f'{one["id"]}: {node["html"]}' for one in found if one['impact'] in ('serious', 'critical')
               for node in one['nodes']]
    equal(serious, [], what)


def looks_good(page, path, full=True):
    """Checks the page in light, dark and at phone width, and saves pictures as PATH-LOOK.webp. `full`: all of it."""
    for look, (window, colours) in LOOKS.items():
        page.set_viewport_size(window)
        page.emulate_media(color_scheme=colours)
        is_fit(page, f'{path.name}, {look}')
        shoot(page, path.with_name(f'{path.name}-{look}.webp'), full)


def shoot(page, path, full):
    """Saves a picture of the page, small enough for the documents."""
    size = page.evaluate('[innerWidth, Math.min(document.documentElement.scrollHeight, 1900), innerHeight, scrollY]')
    clip = {'x': 0, 'y': 0 if full else size[3], 'width': size[0], 'height': size[1] if full else size[2], 'scale': 1}
    session = page.context.new_cdp_session(page)
    # A page full of text needs stronger compression.
    for quality in (80, 70, 60):
        answer = session.send('Page.captureScreenshot', {
            'format': 'webp', 'quality': quality, 'captureBeyondViewport': full, 'clip': clip})
        picture = base64.b64decode(answer['data'])
        if len(picture) <= PICTURE_MAX:
            break
    session.detach()
    path.write_bytes(picture)
    equal(len(picture) <= PICTURE_MAX, True, f'{path.name} has {len(picture)} bytes')


def tab_to(page, selector):
    """Moves on with the Tab key alone until the focus is there."""
    for _ in range(100):
        page.keyboard.press('Tab')
        if page.evaluate('selector => document.activeElement.matches(selector)', selector):
            return
    raise AssertionError(f'the Tab key does not lead to {selector}')
