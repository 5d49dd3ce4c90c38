// Keeps a page up to date. The server renders everything, every number included; this only carries the differences over.
"use strict";

const PAUSE_MS = 1000;
const STALE_MS = 3000;
const TIMEOUT_MS = 2500;
let updatedAt = Date.now();
let newestRequest = 0;
// Since when each region has been held back.
const heldSince = new WeakMap();

// A button keeps its focus when its region changes, but a link or a field could turn into another one.
function isHeld(region) {
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && selection.containsNode(region, true);
  return isSelected || (region.contains(document.activeElement) && document.activeElement.matches("a, input"));
}

function showAge(element, since) {
  const age = Date.now() - since;
  if (age > STALE_MS) element.dataset.stale = document.body.dataset.age.replace("{}", Math.floor(age / 1000));
  else delete element.dataset.stale;
}

// Makes `shown` equal to `fresh`, and keeps the nodes that can stay.
function patch(shown, fresh) {
  if (shown.isEqualNode(fresh)) return void heldSince.delete(shown);
  if (shown.nodeName !== fresh.nodeName || shown.nodeType !== Node.ELEMENT_NODE || shown.id !== fresh.id) {
    return shown.replaceWith(fresh);
  }
  if (shown.hasAttribute("data-region") && isHeld(shown)) {
    if (!heldSince.has(shown)) heldSince.set(shown, Date.now());
    return showAge(shown, heldSince.get(shown));
  }
  heldSince.delete(shown);
  for (const name of shown.getAttributeNames()) {
    if (!fresh.hasAttribute(name) && name !== "open") shown.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  const [old, wanted] = [[...shown.childNodes], [...fresh.childNodes]];
  wanted.forEach((child, at) => (at < old.length ? patch(old[at], child) : shown.append(child)));
  old.slice(wanted.length).forEach((child) => child.remove());
}

// Where a node's tile lies within the map.
function boxOf(node) {
  const origin = document.querySelector(".wires").getBoundingClientRect();
  const tile = document.querySelector(`[data-node="${CSS.escape(node)}"]`).getBoundingClientRect();
  const [left, top] = [tile.left - origin.left, tile.top - origin.top];
  return { left, right: left + tile.width, x: left + tile.width / 2, y: top + tile.height / 2, bottom: top + tile.height };
}

function layWires() {
  const map = document.querySelector(".map");
  if (!map) return;
  const inRow = getComputedStyle(map).flexDirection === "row";
  layLeaderWires(inRow);
  layDeadLinks(inRow);
}

// Lays each dead link with a cross in its middle: below the leader's lines if the tiles stand in a row, otherwise on their right.
function layDeadLinks(inRow) {
  const links = [...document.querySelectorAll(".wires .dead")];
  links.forEach((link, at) => {
    const [from, to] = [boxOf(link.dataset.from), boxOf(link.dataset.to)];
    const step = Math.min(12, 28 / links.length) * at;
    const lane = inRow ? Math.max(from.bottom, to.bottom) + 50 + step : Math.max(from.right, to.right) + 14 + step;
    const aside = inRow ? 48 - step / 2 : step / 2;
    const [course, x, y] = inRow
      ? [`M${from.x + aside} ${from.bottom}V${lane}H${to.x + aside}V${to.bottom}`, (from.x + to.x) / 2 + aside, lane]
      : [`M${from.right} ${from.y + aside}H${lane}V${to.y + aside}H${to.right}`, lane, (from.y + to.y) / 2 + aside];
    link.querySelector(".course").setAttribute("d", course);
    link.querySelector(".cross").setAttribute("d", `M${x - 6} ${y - 6}l12 12m0 -12l-12 12`);
  });
}

// Lays the lines from the leader's tile: below the tiles if these stand in a row, otherwise on their left.
function layLeaderWires(inRow) {
  const leader = document.querySelector(".tile.leader");
  if (!leader) return;
  const from = boxOf(leader.dataset.node);
  const wires = [...document.querySelectorAll(".wires > path")].map((path) => ({ path, to: boxOf(path.dataset.to) }));
  const along = (box) => (inRow ? box.x - from.x : box.y - from.y);
  for (const sign of [-1, 1]) {
    const side = wires.filter(({ to }) => Math.sign(along(to)) === sign).sort((a, b) => sign * (along(a.to) - along(b.to)));
    const gap = Math.min(8, (inRow ? 32 : 22) / side.length);
    side.forEach(({ path, to }, at) => {
      // The further a line goes, the further out it runs, so none crosses another.
      const [start, out] = [sign * gap * (side.length - at), (inRow ? 12 : 8) + gap * at];
      const course = inRow
        ? `M${from.x + start} ${from.bottom}V${from.bottom + out}H${to.x}V${to.bottom}`
        : `M${from.left} ${from.y + start}H${from.left - out}V${to.y}H${to.left}`;
      path.setAttribute("d", course);
    });
  }
}

async function refresh() {
  const request = ++newestRequest;
  try {
    const answer = await fetch(location.href, { headers: { "tercet-refresh": "1" }, signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!answer.ok) return;
    const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (request !== newestRequest) return;
    patch(document.body, fresh.body);
    updatedAt = Date.now();
    layWires();
  } catch {
    // The page shows its age.
  }
}

async function keepFresh() {
  const began = Date.now();
  if (!document.hidden) await refresh();
  setTimeout(keepFresh, Math.max(100, PAUSE_MS - (Date.now() - began)));
}

setInterval(() => {
  if (document.hidden) return;
  showAge(document.querySelector("main"), updatedAt);
  document.getElementById("offline").hidden = Date.now() - updatedAt <= STALE_MS;
}, 250);

document.addEventListener("submit", (event) => {
  if (!event.target.hasAttribute("data-in-place")) return;
  event.preventDefault();
  getSelection().removeAllRanges();
  history.pushState(null, "", `${event.target.action}?${new URLSearchParams(new FormData(event.target))}`);
  refresh();
});
document.addEventListener("visibilitychange", refresh);
addEventListener("popstate", refresh);
addEventListener("resize", layWires);
layWires();
setTimeout(keepFresh, PAUSE_MS);
