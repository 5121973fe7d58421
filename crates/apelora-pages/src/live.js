// Keeps an open page up to date. Every page is complete without it.
"use strict";

const TIMEOUT_MS = 15000;
/** The server sends an event at least every 10 seconds, a little later if many pages are open. */
const SILENCE_MS = 30000;
const RETRY_MS = 5000;
/** How often a hidden page updates itself, for the verdict in its title. */
const HIDDEN_MS = 30000;

const live = document.getElementById("live");
/** How far the user's clock is ahead of the server's. */
const aheadMs = live ? Date.now() - new Date(live.querySelector("time").dateTime) : 0;
let title = document.title;
let events;
let timer;
let lostAt = null;
let isRefreshing = false;
let isStale = false;

/** Rewrites the times below `root` in the user's time zone. */
function localize(root) {
  const today = new Date().toDateString();
  for (const element of root.querySelectorAll("time[datetime]")) {
    const at = new Date(element.dateTime);
    if (Number.isNaN(at.getTime())) continue;
    element.title = at.toLocaleString();
    if (element.classList.contains("clock")) element.textContent = formatTime(at, today);
  }
  for (const element of root.querySelectorAll("[data-utc]")) {
    const at = new Date();
    at.setUTCHours(...element.dataset.utc.split(":"));
    element.textContent = at.toLocaleTimeString("en-GB", { timeStyle: "short" });
  }
  showAges(root);
  const zone = root.querySelector("#zone");
  if (zone) zone.textContent = Intl.DateTimeFormat().resolvedOptions().timeZone;
}

function formatTime(at, today) {
  const time = at.toLocaleTimeString("en-GB");
  if (at.toDateString() === today) return time;
  return `${at.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${time}`;
}

/** Updates the relative times below `root`. */
function showAges(root) {
  for (const element of root.querySelectorAll("time[datetime]:not(.clock)")) {
    const text = inWords((Date.now() - aheadMs - new Date(element.dateTime)) / 1000);
    if (element.textContent !== text) element.textContent = text;
  }
}

/** Formats a duration with the same wording as the server. */
function inWords(seconds) {
  if (seconds < 120) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/**
 * Patches `old` to match `fresh`. Unchanged elements keep their focus, selection and typed text.
 * Elements are matched by id, others by position. Those with `data-keep` stay as they are.
 */
function update(old, fresh) {
  if (old.isEqualNode(fresh) || old.dataset?.keep !== undefined) return;
  if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) return void old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) return void (old.data = fresh.data);
  for (const { name } of [...old.attributes]) {
    // Keep sections open that the user expanded.
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const children = [...fresh.childNodes];
  const ids = new Set(children.map(({ id }) => id));
  for (const child of [...old.childNodes]) {
    if (child.id && !ids.has(child.id)) child.remove();
  }
  children.forEach((child, i) => {
    const existing = old.childNodes[i];
    const match = child.id ? [...old.childNodes].slice(i).find(({ id }) => id === child.id) : existing;
    if (!match || (match.id ?? "") !== (child.id ?? "")) return void old.insertBefore(child, existing ?? null);
    if (match !== existing) old.insertBefore(match, existing);
    update(match, child);
  });
  while (old.childNodes.length > children.length) old.lastChild.remove();
}

/** Shows whether the page is up to date. */
function showLiveStatus(isLive) {
  if (isLive) lostAt = null;
  else lostAt ??= new Date();
  const text = isLive ? "live" : `not live since ${formatTime(lostAt, lostAt.toDateString())}`;
  if (live.textContent !== text) live.textContent = text;
  live.className = isLive ? "live" : "live lost";
  document.title = isLive ? title : `Not live · ${title}`;
}

/** Updates the page. Calls that arrive during an update cause one more update afterwards. */
async function refresh() {
  isStale = true;
  if (isRefreshing) return;
  isRefreshing = true;
  while (isStale) {
    isStale = false;
    await fetchAndPatch();
  }
  isRefreshing = false;
}

async function fetchAndPatch() {
  try {
    const response = await fetch(location.href, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.status === 401) return showLoggedOut();
    if (response.status >= 500) throw new Error(response.statusText);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    localize(page);
    title = page.title;
    update(document.getElementById("main"), page.getElementById("main"));
    showLiveStatus(true);
  } catch {
    showLiveStatus(false);
  }
}

/** Shows a login link without reloading the page, so that typed text is not lost. */
function showLoggedOut() {
  const link = document.createElement("a");
  link.href = location.href;
  link.textContent = "log in again";
  live.replaceChildren("logged out, ", link);
  live.className = "live lost";
  document.title = `Logged out · ${title}`;
}

/** Waits for changes while the page is visible. A hidden page would take one of the browser's few connections. */
function listen() {
  clearTimeout(timer);
  events?.close();
  if (document.hidden) return;
  events = new EventSource("/ui/changes");
  events.onmessage = () => {
    resetSilenceTimer();
    refresh();
  };
  events.addEventListener("alive", resetSilenceTimer);
  events.onerror = retry;
  resetSilenceTimer();
}

function resetSilenceTimer() {
  clearTimeout(timer);
  timer = setTimeout(retry, SILENCE_MS);
}

/** Handles a lost event stream: updates the page now, and reconnects after a delay. */
function retry() {
  events.close();
  refresh();
  clearTimeout(timer);
  timer = setTimeout(listen, RETRY_MS);
}

/** Removes the completed action from the URL, so that its notice is shown only once. */
function removeNoticeFromUrl() {
  const address = new URL(location.href);
  if (!address.searchParams.has("done")) return;
  address.searchParams.delete("done");
  history.replaceState(null, "", address);
}

removeNoticeFromUrl();
localize(document);
if (live) {
  showLiveStatus(true);
  listen();
  document.addEventListener("visibilitychange", listen);
  setInterval(() => showAges(document), 1000);
  setInterval(() => document.hidden && refresh(), HIDDEN_MS);
}
