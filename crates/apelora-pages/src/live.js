// Keeps an open page up to date. Every page is complete without it.
"use strict";

const TIMEOUT_MS = 15000;
/** The server sends an event at least every 10 seconds, a little later if many pages are open. */
const SILENCE_MS = 30000;
const RETRY_MS = 5000;
/** How often a hidden page updates itself, for the verdict in its title. */
const HIDDEN_MS = 30000;
/** How long a page that has sent a form waits for the answer, before it updates itself and sends forms again. */
const SENDING_MS = 10000;
/** For how long the notice of a successful action outlasts updates. */
const NOTICE_MS = 10000;
const DAY_MS = 86400000;
/** What updates leave as it is: a preview or its result, a notice, and a form that was sent or refused. */
const KEPT = ":is(#steps, #notice, form)[data-keep], [data-keep] form";

const live = document.getElementById("live");
/** How far the user's clock is ahead of the server's. */
const aheadMs = live ? Date.now() - new Date(live.querySelector("time").dateTime) : 0;
let title = document.title;
let events;
let timer;
let lostAt = null;
let isRefreshing = false;
let isStale = false;
let isSending = false;

/** Rewrites the times below `root` in the user's time zone. */
function localize(root) {
  const today = new Date().toDateString();
  for (const element of root.querySelectorAll("time[datetime]")) {
    const at = new Date(element.dateTime);
    if (Number.isNaN(at.getTime())) continue;
    element.title = at.toLocaleString();
    if (element.classList.contains("dated")) element.textContent = formatDateAndTime(at);
    else if (element.classList.contains("clock")) element.textContent = formatTime(at, today);
  }
  for (const field of root.querySelectorAll("input[data-at]")) {
    // Without a step, the field has no seconds.
    field.defaultValue = wallClock(new Date(field.dataset.at)).slice(0, field.step ? 19 : 16);
  }
  for (const element of root.querySelectorAll("[data-utc]")) {
    const at = new Date();
    at.setUTCHours(...element.dataset.utc.split(":"));
    element.textContent = at.toLocaleTimeString("en-GB", { timeStyle: "short" });
  }
  showAges(root);
  for (const zone of root.querySelectorAll(".zone")) {
    zone.textContent = Intl.DateTimeFormat().resolvedOptions().timeZone;
  }
}

/** Returns what the user's clock shows at the time `at`, in the format of a time field. */
function wallClock(at) {
  return new Date(at - at.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}

/** Returns the times that a field can mean: none or two in the night in which the clocks are changed. */
function meaningsOf(field) {
  if (field.dataset.at && field.value === field.defaultValue) return [new Date(field.dataset.at)];
  const asUtc = Date.parse(`${field.value}Z`);
  if (Number.isNaN(asUtc)) return [];
  const offsets = new Set([-DAY_MS, DAY_MS].map((shift) => new Date(asUtc + shift).getTimezoneOffset()));
  const candidates = [...offsets].map((offset) => new Date(asUtc + offset * 60000));
  return candidates.filter((at) => wallClock(at).startsWith(field.value));
}

/** Keeps the browser from sending a time field that does not mean exactly one time. */
function checkTimeField({ target: field }) {
  if (field.type !== "datetime-local") return;
  const problems = [
    "This time does not exist in your time zone. Choose an earlier or a later one.",
    "",
    "This time occurs twice, because the clocks are turned back. Choose an earlier or a later one.",
  ];
  field.setCustomValidity(field.value ? problems[meaningsOf(field).length] : "");
}

/** Sends time fields with their zone. The server would take them for UTC. */
function addZones({ target: form, formData }) {
  for (const field of form.querySelectorAll("input[type=datetime-local]")) {
    if (field.value) formData.set(field.name, meaningsOf(field)[0]?.toISOString() ?? `${field.value} (no such time)`);
  }
}

function formatDateAndTime(at) {
  const year = at.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  const date = at.toLocaleDateString("en-GB", { day: "numeric", month: "short", year });
  return `${date} ${at.toLocaleTimeString("en-GB", { timeStyle: "short" })}`;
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

/** Returns what the forms in `root` would act on: the values of their hidden fields. */
function subjectOf(root) {
  const fields = root.querySelectorAll?.("form[method=post] input[type=hidden]:not([name=page-id])") ?? [];
  return [...fields].map(({ value }) => value).join("\n");
}

/** Whether the user has opened or focused a form, or entered something. */
function isInUse(form) {
  const isEdited = (field) => (field.type === "checkbox" ? field.checked : field.value !== field.defaultValue);
  return Boolean(
    form.closest("details[open], :popover-open") ||
      form.querySelector("details[open], :focus") ||
      [...form.querySelectorAll("input")].some(isEdited),
  );
}

/** Says in the form of `kept` whether `fresh` would act on something else. */
function showIfOutdated(kept, fresh) {
  const form = kept.matches("form") ? kept : kept.querySelector("form[method=post]");
  if (!form || kept.dataset.result !== undefined) return;
  const hint = form.querySelector(".outdated");
  if (subjectOf(kept) === subjectOf(fresh)) return void hint?.remove();
  if (hint) return;
  const link = Object.assign(document.createElement("a"), { href: location.pathname + location.search });
  link.textContent = "Review it again";
  const text = Object.assign(document.createElement("p"), { className: "outdated", role: "status" });
  text.append("Something has changed since you opened this form. It acts only on what it showed then. ", link, ".");
  form.append(text);
}

/** Returns by what an update matches a node, or an empty string if by its position. */
function keyOf(node) {
  return node.id || (node.nodeName === "FORM" ? "form" : "");
}

/** Moves the content of a dialog into its parent, which is where the server shows a refused form. */
function unwrapDialog(parent) {
  for (const part of parent.querySelectorAll(":scope > [popovertarget], :scope > [popover] > h2")) part.remove();
  const dialog = parent.querySelector(":scope > [popover]");
  dialog?.replaceWith(...dialog.childNodes);
}

/**
 * Patches `old` to match `fresh`. Unchanged elements keep their focus, selection and typed text.
 * Those that match `KEPT` stay as they are, and so does a form in use that would otherwise act on something else.
 * Their parts with `data-live` are updated all the same.
 */
function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  const isReviewed = old.nodeName === "FORM" && isInUse(old) && subjectOf(old) !== subjectOf(fresh);
  if (isReviewed || old.matches?.(KEPT)) {
    for (const part of old.querySelectorAll("[data-live]")) {
      update(part, fresh.querySelector?.(`#${part.id}`) ?? part.cloneNode());
    }
    return showIfOutdated(old, fresh);
  }
  if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) return void old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) return void (old.data = fresh.data);
  if (old.matches("[data-keep]:has(> form)")) unwrapDialog(fresh);
  for (const { name } of [...old.attributes]) {
    // The server does not know which sections the user has expanded, nor which form it has refused.
    if (!["open", "data-keep"].includes(name) && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const children = [...fresh.childNodes];
  const keys = new Set(children.map(keyOf));
  for (const child of [...old.childNodes]) {
    if (keyOf(child) && !keys.has(keyOf(child))) child.remove();
  }
  children.forEach((child, i) => {
    const [existing, key] = [old.childNodes[i], keyOf(child)];
    const match = key ? [...old.childNodes].slice(i).find((node) => keyOf(node) === key) : existing;
    if (!match || keyOf(match) !== key) return void old.insertBefore(child, existing ?? null);
    // Moving `match` would take the focus from it, so the text before it goes first.
    while (key && !keyOf(old.childNodes[i])) old.childNodes[i].remove();
    if (match !== old.childNodes[i]) old.insertBefore(match, old.childNodes[i]);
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
    if (isSending) return;
    localize(page);
    title = page.title;
    update(document.getElementById("main"), page.getElementById("main"));
    const [summary, freshSummary] = [document, page].map((root) => root.getElementById("cluster"));
    if (summary && freshSummary) update(summary, freshSummary);
    syncChoice({});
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

/** Ignores the second click of a double click, which may hit a button of the next page. */
function ignoreSecondClick(event) {
  if (event.detail > 1 && event.target.closest("form[method=post] button")) event.preventDefault();
}

/** Sends one form at a time. The form keeps its page id, so that sending it again gets the first answer. */
function sendOnce(event) {
  const form = event.target;
  if (form.method !== "post") return;
  if (isSending) return event.preventDefault();
  isSending = true;
  form.dataset.keep = "";
  form.ariaBusy = "true";
  setTimeout(() => {
    isSending = false;
    form.ariaBusy = null;
    if (live) refresh();
  }, SENDING_MS);
}

/** Keeps the box "Select all" and the boxes of its form alike. `target` is the box that the user has changed, if any. */
function syncChoice({ target }) {
  const all = document.getElementById("choose-all");
  if (!all) return;
  const boxes = [...all.form.querySelectorAll(".choice input")];
  if (target === all) for (const box of boxes) box.checked = all.checked;
  all.checked = boxes.every(({ checked }) => checked);
  all.indeterminate = !all.checked && boxes.some(({ checked }) => checked);
}

/** Lets the notice of a successful action go, which an update in the meantime may have outdated. */
function expireNotice() {
  const notice = document.querySelector("#notice.fine");
  notice?.removeAttribute("data-keep");
  if (notice) refresh();
}

/** Loads a page anew that the Back button has restored with a sent form. */
function renewRestoredPage({ persisted }) {
  if (persisted && document.querySelector("form[data-keep]")) location.reload();
}

/** Makes a reload fetch the page without its notice, and without sending its form again. */
function removeNoticeFromUrl() {
  if (!document.querySelector("#notice.notice")) return;
  const address = new URL(location.href);
  address.searchParams.delete("done");
  history.replaceState(null, "", address);
}

removeNoticeFromUrl();
localize(document);
document.addEventListener("input", checkTimeField);
document.addEventListener("change", syncChoice);
document.addEventListener("formdata", addZones);
document.addEventListener("click", ignoreSecondClick);
document.addEventListener("submit", sendOnce);
window.addEventListener("pageshow", renewRestoredPage);
if (live) {
  showLiveStatus(true);
  listen();
  document.addEventListener("visibilitychange", listen);
  setTimeout(expireNotice, NOTICE_MS);
  setInterval(() => showAges(document), 1000);
  setInterval(() => document.hidden && refresh(), HIDDEN_MS);
}
