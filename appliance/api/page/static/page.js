// Draws /api/v1/overview and submits actions. The node provides the status text and health (overview.py).
// Received data never becomes markup: the page creates only elements and text nodes.

const SILENT_MS = 2500; // two frames (feed.py)
const RETRY_MS = 1000;
const ANSWER_MS = 15000;
const TICK_MS = 1400; // longer than the frame interval, because redrawing is an open page's main cost
const LEADERSHIP_MS = 30 * 86400e3;
const SIGNS = { healthy: "✓", degraded: "!", critical: "✗", stale: "?", paused: "‖" };
const MARKS = { failover: "▲", switchover: "△", reappointed: "◆", bootstrap: "●", restore: "↺", upgrade: "↑", rollback: "↓" };
const PERIODS = { window: "▬", gap: "┅", full: "■", incremental: "□", abandoned: "×" };
const TERMINATE = "Terminate the blocker";
const HOME = new URL("..", location).href.slice(0, -1);

const view = {}; // the overview fields received so far
const link = { url: HOME, heardMs: 0, trouble: "", stream: null };
let token = ""; // kept in memory only
let mayOperate = false; // a token with the scope read only shows the page
let followed; // the ID of the last operation that this page started

// Elements

const $ = (id) => document.getElementById(id);

// Control and bidi characters are shown as escapes, so that a reason or a tag cannot reorder the text around it.
const CONTROLS = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
const escaped = (child) =>
  typeof child === "string" ? child.replace(CONTROLS, (c) => `\\u${c.charCodeAt().toString(16).padStart(4, "0")}`) : child;

const maker = (namespace) => (tag, attributes, ...children) => {
  const element = document.createElementNS(namespace, tag);
  for (const [name, value] of Object.entries(attributes)) if (value !== false) element.setAttribute(name, value);
  element.append(...children.flat().filter(Boolean).map(escaped));
  return element;
};
const html = maker("http://www.w3.org/1999/xhtml");
const svg = maker("http://www.w3.org/2000/svg");

/** Changes only what differs, so that focus, selection and a screen reader's position are preserved. */
function fill(parent, ...children) {
  const wanted = [...html("div", {}, ...children).childNodes];
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old.nodeName !== node.nodeName || node instanceof Text) old.replaceWith(node);
    else if (old.dataset?.blocker !== node.dataset?.blocker) old.replaceWith(node); // a focused button keeps its target
    else {
      for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) old.setAttribute(name, value);
      fill(old, ...node.childNodes);
    }
  });
}

const classes = (flags) => Object.keys(flags).filter((name) => flags[name]).join(" ");
const quiet = (words) => html("span", { class: "quiet" }, words);
const signed = (tone, words) => html("b", { class: `toned ${tone}` }, `${SIGNS[tone]} ${words} `);
const withCode = (words) => words.split("`").map((part, index) => (index % 2 ? html("code", {}, part) : part));
const moment = (at) => html("time", {}, `${at.slice(0, 19).replace("T", " ")} `);
const ageS = () => (Date.now() - link.heardMs) / 1000;

// Drawing

function drawHead() {
  const age = ageS() < 120 ? `${Math.round(ageS())} s` : `${Math.floor(ageS() / 60)} min`;
  const trouble = link.trouble || (view.node && ageS() * 1000 > SILENT_MS ? "trying another member" : "");
  if (!view.node && !trouble) return;
  const tone = trouble ? "stale" : view.notice && view.verdict === "healthy" ? "paused" : view.verdict;
  const verdict = `${SIGNS[tone]} ${trouble || view.summary}`;
  const others = view.verdict === "stale" ? view.members.filter((m) => m.name !== view.node) : [];
  const links = others.flatMap((m) => [" ", html("a", { href: `${m.url}/ui/` }, m.name)]);
  document.querySelector("header").className = tone;
  const queued = view.problems?.some(({ code }) => code === "locks.queue");
  document.body.className = classes({ told: view.node, old: tone === "stale", queued });
  fill(document.querySelector("title"), `${view.name ?? "pg-appliance"} ${verdict}`);
  fill($("verdict"), verdict);
  fill($("subjects"), !trouble && view.subjects);
  fill($("notice"), trouble ? view.node && `Last update from ${view.node}: ${age} ago.` : view.notice);
  fill($("source"), !trouble && `● ${view.quorum ? "live" : "last known"} from ${view.node}`);
  fill($("elsewhere"), links.length > 0 && ["View from", ...links]);
}

/** The sessions that a finding advises terminating. */
const blockers = () => (view.verdict === "stale" ? [] : (view.problems ?? []).flatMap(({ terminate }) => terminate ?? []));
const keyOf = ({ member, pid, began }) => `${member} ${pid} ${began}`;

function drawProblems() {
  const offer = (blocker) => blockers().includes(blocker)
    && html("button", { "data-action": TERMINATE, "data-blocker": keyOf(blocker) }, `${TERMINATE}…`);
  fill($("problems"), view.problems.map(({ severity, message, code, hint, terminate }) =>
    html("li", { class: severity },
      html("div", { class: "spread" }, html("b", { class: "toned" }, `${SIGNS[severity]} ${message}`), quiet(code)),
      html("p", {}, withCode(hint)),
      offer(terminate))));
}

function drawOperations() {
  fill($("operations"), view.operations.map(({ title, steps, done, detail }) =>
    html("li", {},
      html("div", { class: "spread" }, html("b", {}, title), quiet(detail)),
      html("progress", { max: steps.length, value: done, "aria-label": title }),
      html("ol", { class: "steps" }, steps.map((step, index) =>
        html("li", { "aria-current": index === Math.floor(done) && "step" }, index + 1 <= done && "✓ ", step))))));
}

const zoned = () => view.members.some((m) => m.zone);
const shortened = (words, end) => (words.length > 2 * end + 1 ? `${words.slice(0, end)}…${words.slice(-end)}` : words);

const LABEL_WIDTH = 70;
const BOX = {
  width: 156,
  across: 240,
  get height() { return zoned() ? 78 : 62; }, // one more line for the zone
  get down() { return this.height + 10; },
};

/** A leaf takes the next row; an upstream is centred beside its standbys. */
function layOut(members) {
  const places = new Map();
  let rows = 0;
  const place = (member) => {
    const below = members.filter((m) => m.source === member.name).map(place);
    const y = below.length ? (below[0] + below.at(-1)) / 2 : rows++ * BOX.down + 2;
    places.set(member.name, { x: member.depth * BOX.across + 2, y });
    return y;
  };
  members.filter((m) => !m.source).forEach(place);
  return places;
}

function arrow({ synchronous, flowing, lag }, from, to) {
  const y = to.y + BOX.height / 2;
  return svg("g", { class: classes({ link: true, synchronous, broken: !flowing }) },
    svg("path", { d: `M${from.x + BOX.width} ${from.y + BOX.height / 2}h18V${y}H${to.x - 10}` }),
    svg("polygon", { points: `${to.x - 1},${y} ${to.x - 12},${y - 6} ${to.x - 12},${y + 6}` }),
    svg("text", { x: to.x - 36, y: y - 8 }, lag));
}

function box({ name, zone, role, state, raft, well }, { x, y }) {
  const primary = role === "primary";
  const star = { "primary": "★ ", "standby leader": "☆ " }[role];
  const ring = { r: 10, pathLength: 100, transform: `translate(${BOX.width - 20} 20) rotate(-90)` };
  const doing = `${well ? "" : "! "}${state}`;
  return svg("g", { class: classes({ box: true, primary, unwell: !well }), transform: `translate(${x} ${y})` },
    svg("title", {}, name),
    svg("rect", { width: BOX.width, height: BOX.height, rx: 8 }),
    svg("text", { x: 10, y: 20, class: "name" }, star, shortened(name, 5)),
    svg("text", { x: 10, y: 37 }, role),
    svg("text", { x: 10, y: 53, class: "quiet" }, doing, doing.length < 12 && ` · raft ${raft}`),
    zoned() && svg("text", { x: 10, y: 69, class: "zone" }, zone ? `zone ${shortened(zone, 8)}` : "no zone"),
    primary && [svg("circle", ring), svg("circle", { ...ring, id: "ring" })]);
}

function drawTopology() {
  const places = layOut(view.members);
  const width = Math.max(0, ...[...places.values()].map((p) => p.x)) + BOX.width + 2;
  const height = Math.max(0, ...[...places.values()].map((p) => p.y)) + BOX.height + 2;
  const named = (m) => (m.zone ? `${m.name} in zone ${m.zone}` : m.name);
  const words = view.members.map((m) => `${named(m)}: ${m.role}, ${m.state}${m.source && ` from ${m.source}, ${m.lag}`}`);
  const picture = { width, height, viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": words.join("; ") };
  const fed = view.members.filter((m) => m.source).sort((a, b) => a.flowing - b.flowing || a.synchronous - b.synchronous);
  fill($("topology"), words.length > 0 && svg("svg", picture,
    fed.map((m) => arrow(m, places.get(m.source), places.get(m.name))),
    view.members.map((m) => box(m, places.get(m.name)))));
  $("topology").firstChild?.style.setProperty("min-width", `${0.75 * width}px`); // then it scrolls, and stays legible
}

function drawStandby() {
  $("upstream").hidden = !view.standby;
  $("leased").hidden = Boolean(view.standby);
  fill($("upstream"), view.standby && [signed(view.standby.well ? "healthy" : "critical", "Source:"), view.standby.source]);
}

function drawLease() {
  if (!$("ring")) return;
  const share = Math.max(0, view.lease.left_s - ageS()) / view.lease.ttl_s;
  $("ring").setAttribute("stroke-dasharray", `${Math.round(100 * share)} 100`);
}

const COLUMNS = {
  role: "Role", state: "State", lag: "Lag", raft: "Raft", log: "Raft log", config: "Configuration",
  certificate: "Certificate", watchdog: "Watchdog", disk: "Disk free",
};

function fillTable(table, [header, ...rows]) {
  fill(table, header && [
    html("thead", {}, html("tr", {}, header.map((title) => html("th", { scope: "col" }, title)))),
    html("tbody", {}, rows.map(([name, ...cells]) =>
      html("tr", {}, html("th", { scope: "row" }, name), cells.map((cell) => html("td", {}, cell))))),
  ]);
}

function drawMembers() {
  const columns = { name: "Member", ...(zoned() && { zone: "Zone" }), ...COLUMNS };
  const rows = view.members.map((member) => Object.keys(columns).map((key) => member[key] || "-"));
  fillTable($("members"), [Object.values(columns), ...rows]);
}

function drawZones() {
  $("zones").hidden = !view.zones;
  if (!view.zones) return;
  const { zones, kept } = view.zones;
  const rows = zones.map(({ name, members, state, tone, outcome, detail }) =>
    [name, members, state, [signed(tone, outcome), quiet(detail)]]);
  fillTable($("outcomes"), [["Zone", "Members", "State", "If it were lost now"], ...rows]);
  $("lost").hidden = !kept.length;
  fillTable($("kept"), kept);
}

/** The primary site comes first, so that WAL always flows in the reading direction. */
function drawSites() {
  $("sites").hidden = !view.sites;
  if (!view.sites) return;
  const { sites, flowing, lag, term, facts } = view.sites;
  const [from, to] = sites.map(({ name, here, primary, role, members, tone, state }) =>
    html("div", { class: classes({ site: true, primary, unknown: tone === "stale" }) },
      html("div", { class: "spread" }, html("h3", {}, name, here && quiet(" this site")), html("span", {}, role)),
      html("p", {}, signed(tone, state)),
      html("p", {}, members)));
  const flow = html("div", { class: classes({ flow: true, broken: !flowing }) },
    html("span", {}, lag),
    svg("svg", { viewBox: "0 0 112 16", preserveAspectRatio: "xMaxYMid slice", "aria-hidden": "true" },
      svg("path", { d: "M0 8H105" }), svg("polygon", { points: "112,8 104,4 104,12" })));
  fill($("term"), term);
  fill($("pair"), from, flow, to);
  fill($("linked"), facts.map(({ title, tone, text, detail }) =>
    html("div", {},
      html("dt", { class: "quiet" }, title),
      html("dd", {}, tone ? signed(tone, text) : text, html("p", { class: "quiet" }, detail)))));
}

function drawCitus() {
  $("citus").hidden = !view.citus;
  if (!view.citus) return;
  const { databases, groups, rebalances } = view.citus;
  const fact = ({ tone, text, detail }) => [tone ? signed(tone, text) : text, html("p", { class: "quiet" }, detail)];
  fill($("databases"), `${databases.length > 1 ? "databases" : "database"} ${databases.join(", ")}`);
  fillTable($("groups"), [
    ["Group", "Cluster health", "Members", "Link", "Rows in pg_dist_node", "Shards", "Oldest prepared transaction"],
    ...groups.map((group) => [
      fact({ text: group.name, detail: group.here ? `${group.role}, this group` : group.role }),
      fact(group.health),
      group.members.map((member) => html("p", {}, member)),
      ...[group.link, group.rows, group.shards, group.prepared].map(fact),
    ]),
  ]);
  fill($("rebalances"), rebalances.map(({ database, state, done, steps }) =>
    html("li", {}, `Rebalance of ${database}: `, fact(state),
      html("progress", { value: done, max: steps || 1, "aria-label": `Rebalance of ${database}` }))));
}

function drawConnections() {
  fill($("connections"), Object.entries(view.connections).map(([title, value]) =>
    html("div", { class: "field" },
      html("label", { for: title }, title),
      html("input", { id: title, readonly: "", value }),
      html("button", { "data-copy": title, "aria-label": `Copy ${title}` }, "Copy"))));
}

function drawTrends() {
  fill($("trends"), view.trends.map(({ title, now, peak, values }) => {
    const top = Math.max(...values) || 1;
    const point = (value, x) => `${x && values[x - 1] !== null ? "L" : "M"}${x} ${Math.round(100 - 95 * value / top)}h0`;
    return html("div", {},
      html("div", { class: "spread" }, html("span", {}, `${title} `, html("b", {}, now)), quiet(`peak ${peak}`)),
      svg("svg", { viewBox: `0 0 ${values.length - 1} 100`, preserveAspectRatio: "none", "aria-hidden": "true" },
        svg("path", { d: values.map((value, x) => (value === null ? "" : point(value, x))).join("") })));
  }));
}

/** Returns 4, 10, 20, 40, 100 and so on, whose halves are whole numbers too. */
function axisTop(value) {
  for (let unit = 1; ; unit *= 10) for (const step of [4, 10, 20]) if (step * unit >= value) return step * unit;
}

function axes(top) {
  const count = (share) => {
    const y = `${100 - 100 * share}%`;
    return svg("g", { class: "count" }, svg("line", { x1: -4, x2: 0, y1: y, y2: y }), svg("text", { x: -7, y, dy: 4 }, `${share * top}`));
  };
  const time = (words, index, all) => {
    const x = `${100 * index / (all.length - 1)}%`;
    return svg("g", { class: "time" }, svg("line", { x1: x, x2: x, y1: "100%", y2: "104%" }), svg("text", { x, y: "100%", dy: 17 }, words));
  };
  return svg("g", { class: "axis" },
    svg("line", { y2: "100%" }),
    svg("line", { x2: "100%", y1: "100%", y2: "100%" }),
    [0, 0.5, 1].map(count),
    svg("g", {}, ["−15 min", "−10 min", "−5 min", "now"].map(time)));
}

function coresLine(cores, top) {
  const y = `${100 - 100 * cores / top}%`;
  return svg("g", { class: "cores" },
    svg("line", { x2: "100%", y1: y, y2: y }),
    svg("text", { x: 4, y, dy: -4 }, `${cores} ${cores === 1 ? "core" : "cores"}`));
}

/** One column for each sample, stacked by wait. A shaded column has no sample. */
function drawActivity() {
  $("activity").hidden = !view.activity;
  if (!view.activity) return;
  const { member, waits, now, values, changes, cores, blockers: lines } = view.activity;
  const sum = (counts) => counts.reduce((total, count) => total + count, 0);
  const peak = Math.max(...values.map((counts) => sum(counts ?? [])));
  const top = axisTop(1.1 * Math.max(peak, cores ?? 0)); // the rest is for the labels
  const scale = 100 / top;
  const column = (wait) => (counts, x) => (counts?.[wait]
    ? `M${x} ${(100 - scale * sum(counts.slice(0, wait))).toFixed(1)}v${(-scale * counts[wait]).toFixed(1)}h1v${(scale * counts[wait]).toFixed(1)}z`
    : "");
  const mark = ({ index, member }, n) => {
    const x = `${100 * index / values.length}%`;
    const line = svg("line", { x1: x, x2: x, y1: 0, y2: "100%" });
    const toNext = (((changes[n + 1]?.index ?? Infinity) - index) / values.length) * $("load").clientWidth;
    if (toNext < LABEL_WIDTH) return [line]; // the next change's label is drawn here
    return [line, svg("text", { x, dx: -4, y: 11 }, `★ ${shortened(member, 5)}`)];
  };
  fill($("peak"), `${member ? `on ${member} · ` : ""}peak ${peak} · shaded: no data · ★ new primary`);
  fill($("load"), svg("svg", { "aria-hidden": "true" },
    svg("svg", { viewBox: `0 0 ${values.length} 100`, preserveAspectRatio: "none" },
      svg("path", { class: "gap", d: values.map((counts, x) => (counts ? "" : `M${x} 0h1v100h-1z`)).join("") }),
      waits.map((_, wait) => svg("path", { class: `wait-${wait}`, d: values.map(column(wait)).join("") }))),
    axes(top),
    cores && coresLine(cores, top),
    changes.flatMap(mark)));
  fill($("waits"), waits.map((name, wait) =>
    html("li", { class: `wait-${wait}` },
      svg("svg", { width: 10, height: 10, "aria-hidden": "true" }, svg("rect", { width: 10, height: 10 })),
      name, html("b", {}, now ? `${now[wait]}` : "-"))));
  $("blockers").hidden = !lines.length;
  fill($("blockers"), lines.join("\n"));
}

function drawLeadership() {
  const tenures = view.leadership.filter(({ at }) => Date.parse(at));
  if (!tenures.length) return;
  const now = view.unix_s * 1000;
  const first = Math.min(now - 1, Math.max(now - LEADERSHIP_MS, Date.parse(tenures[0].at)));
  const percent = (tenure) => Math.min(100, tenure ? 100 * (Date.parse(tenure.at) - first) / (now - first) : 100);
  const bar = (tenure, index) => {
    const x = Math.max(0, percent(tenure));
    return svg("g", {},
      svg("title", {}, `${tenure.title}: ${tenure.reason}`),
      svg("rect", { x: `${x}%`, y: 4, width: `${Math.max(0.3, percent(tenures[index + 1]) - x)}%`, height: 12 }),
      percent(tenure) >= 0 && svg("text", { x: `${x}%`, y: 27 }, MARKS[tenure.change]));
  };
  fill($("strip"),
    [...new Set(tenures.map((t) => t.primary))].sort().flatMap((name) => [
      html("b", {}, name),
      svg("svg", { "aria-hidden": "true" },
        svg("rect", { class: "track", y: 4, width: "100%", height: 12 }),
        tenures.map((tenure, index) => tenure.primary === name && bar(tenure, index))),
    ]),
    html("div", { class: "spread" }, moment(new Date(first).toISOString()), quiet("now")));
  fill($("changes"), [...tenures].reverse().map(({ at, change, title, reason }) =>
    html("li", {}, moment(at), `${MARKS[change]} ${title}`, html("p", { class: "quiet" }, reason))));
}

function drawRouters() {
  $("routing").hidden = !view.routers;
  $("routers").textContent = view.routers;
}

function drawSlots() {
  $("logical").hidden = !view.slots.length;
  fillTable($("slots"), view.slots);
}

/** The timeline runs from the oldest entry to now. The list below it has the same entries as text. */
function drawBackups() {
  $("backups").hidden = !view.backups;
  if (!view.backups) return;
  const { stanza, facts, timeline } = view.backups;
  const at = (unixS) => moment(new Date(1000 * unixS).toISOString());
  const now = Math.max(view.unix_s, ...timeline.map(({ end_s }) => end_s ?? 0)); // the hosts' clocks may differ
  const first = Math.min(now - 1, timeline[0]?.start_s ?? now);
  const percent = (unixS) => 100 * ((unixS ?? now) - first) / (now - first);
  const isRange = ({ kind }) => kind === "window" || kind === "gap";
  const bar = ({ kind, start_s, end_s, text }) => {
    const width = `${Math.max(0.3, percent(end_s) - percent(start_s))}%`;
    return svg("rect", { class: kind, x: `${percent(start_s)}%`, y: 4, width, height: 12 }, svg("title", {}, text));
  };
  const mark = ({ kind, end_s, text }) =>
    svg("text", { class: kind, x: `${percent(end_s)}%`, y: 14 }, svg("title", {}, text), PERIODS[kind]);
  const row = (title, shapes) => [
    html("b", {}, title),
    svg("svg", { "aria-hidden": "true" }, svg("rect", { class: "track", y: 4, width: "100%", height: 12 }), shapes),
  ];
  fill($("stanza"), stanza && `stanza ${stanza}`);
  fill($("facts"), facts.map(({ title, text, failed }) =>
    html("div", {},
      html("dt", { class: "quiet" }, title),
      html("dd", { class: failed && "toned degraded" }, failed && `${SIGNS.degraded} `, text))));
  fill($("timeline"), timeline.length > 0 && [
    ...row("Windows", timeline.filter(isRange).map(bar)),
    ...row("Backups", timeline.filter((period) => !isRange(period)).map(mark)),
    html("div", { class: "spread" }, at(first), quiet("now")),
  ]);
  fill($("legend"), timeline.length > 0 && "solid: can be restored · dashed: gap · ■\u00a0full · □\u00a0incremental · ×\u00a0abandoned");
  fill($("periods"), [...timeline].reverse().map(({ kind, start_s, text }) =>
    html("li", {}, at(start_s), html("span", { "aria-hidden": "true" }, `${PERIODS[kind]} `), text)));
}

function drawEvents() {
  const own = view.events.find(({ subject }) => subject === followed);
  if (own) fill($("said"), own.text);
  fill($("events"), view.events.map(({ at, text, requester, reason }) =>
    html("li", {}, moment(at), `${text} `, requester && quiet(`by ${requester}${reason && `: ${reason}`}`))));
}

function drawActions() {
  $("unlock").hidden = mayOperate;
  const omitted = [view.paused ? "Pause" : "Resume", !blockers().length && TERMINATE];
  const offered = Object.keys(ACTIONS).filter((name) => !omitted.includes(name));
  fill($("actions"),
    offered.map((name) => html("button", { "data-action": name, disabled: !(mayOperate && view.node) && "" }, `${name}…`)),
    token && html("button", { id: "lock" }, "Lock"));
}

/** The functions that redraw the page when an overview field arrives. */
const DRAWN = {
  name: [() => fill($("name"), view.name)],
  raft: [() => fill($("raft"), view.raft)],
  problems: [drawProblems, drawActions, withdraw],
  operations: [drawOperations],
  members: [drawTopology, drawMembers],
  connections: [drawConnections],
  trends: [drawTrends, drawLeadership, drawBackups],
  activity: [drawActivity],
  verdict: [drawProblems, drawActions, withdraw],
  leadership: [drawLeadership],
  backups: [drawBackups],
  slots: [drawSlots],
  routers: [drawRouters],
  zones: [drawZones],
  standby: [drawStandby],
  sites: [drawSites],
  citus: [drawCitus],
  events: [drawEvents],
  paused: [drawActions],
};

function take(fields) {
  Object.assign(view, fields);
  Object.assign(link, { heardMs: Date.now(), trouble: "" });
  for (const draw of new Set(Object.keys(fields).flatMap((name) => DRAWN[name] ?? []))) draw();
  tick();
}

/** Redraws the parts that depend only on time. */
function tick() {
  clearTimeout(tick.next);
  drawHead();
  drawLease();
  checkAgain();
  tick.next = setTimeout(tick, TICK_MS);
}

// Following the cluster

/** Sends a request with the cluster ID, which lets other members allow it across origins (serving.py). */
async function ask(url, path, { query, headers, ...options }) {
  const search = new URLSearchParams({ cluster_id: view.cluster_id ?? "", ...query });
  const who = token ? { authorization: `Bearer ${token}` } : {};
  const sent = !headers?.authorization && token;
  const response = await fetch(`${url}/api/v1/${path}?${search}`, { cache: "no-store", ...options, headers: { ...who, ...headers } });
  if (response.status === 401 && sent && sent === token) forget("✗ The token was revoked or has expired.");
  return response;
}

/** Reads the stream until it ends or stalls; true if it ended normally. EventSource cannot send a token. */
async function listen(url) {
  const stream = (link.stream = new AbortController());
  const patience = () => setTimeout(() => stream.abort(), SILENT_MS);
  let [silence, rest, heard] = [patience(), "", false];
  try {
    const response = await ask(url, "overview/stream", { signal: stream.signal });
    if (response.status === 401) link.trouble = "a token is required to view this page";
    if (!response.ok) return false;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let part; !(part = await reader.read()).done;) {
      clearTimeout(silence);
      silence = patience();
      const frames = (rest + part.value).split("\n\n");
      rest = frames.pop();
      for (const frame of frames) {
        take(JSON.parse(frame.slice("data: ".length)));
        [link.url, heard] = [url, true];
      }
    }
    return heard;
  } catch (error) {
    console.info(`${url}: ${error}`);
    return false;
  } finally {
    clearTimeout(silence);
    stream.abort();
  }
}

/** Stays with one node as long as it responds, then tries each of the others. */
async function follow() {
  for (;;) {
    // Browsers allow six connections per host, so hidden pages release theirs.
    while (document.hidden) await new Promise((seen) => document.addEventListener("visibilitychange", seen, { once: true }));
    if (await listen(link.url)) continue;
    while (!document.hidden && (await moveOn()));
    if (document.hidden) continue;
    link.trouble ||= "no member is reachable";
    await new Promise((rested) => setTimeout(rested, RETRY_MS));
  }
}

/** Tries the other members; true if one of them sent any data. */
async function moveOn() {
  const others = (view.members ?? []).filter((m) => m.name !== view.node).sort((a, b) => b.well - a.well);
  for (const url of new Set([...others.map((m) => m.url), HOME])) {
    if (url === link.url || document.hidden) continue;
    while (await listen(url));
    if (link.url === url) return true;
  }
  return false;
}

// Actions

const field = (title, control) => html("div", { class: "field" }, html("label", { for: control.id }, title), control);
const typed = (title, name, placeholder) => field(title, html("input", { id: `field-${name}`, name, placeholder }));
const reason = () => typed("Reason", "reason", "recorded in the history");
const standby = (title, name, ...first) => field(title, html("select", { id: `field-${name}`, name }, first,
  view.members.filter((m) => m.source).map((m) => html("option", {}, m.name))));

const ACTIONS = {
  [TERMINATE]: {
    request: ["POST", "activity/terminate"],
    meaning: "Ends this session and rolls back its transaction. The other sessions continue.",
    fields: () => [reason()],
    // With `began`, the member refuses if the process has started another transaction, or its ID was reused.
    fixed: (key) => blockers().find((blocker) => !key || keyOf(blocker) === key),
    isImmediate: true,
  },
  "Switch over": {
    request: ["POST", "switchovers"],
    meaning: "Writes stop briefly, and connections to the primary are closed. No commit is lost.",
    inStandbyCluster: "Makes another member the standby leader. The cluster stays read-only.",
    fields: () => [standby("To", "to", html("option", { value: "" }, "the best candidate")), reason()],
    fixed: () => ({ from: view.primary ?? view.standby?.leader ?? "" }),
  },
  "Pause": {
    request: ["PUT", "pause"],
    meaning: "Disables automatic failover and restarts.",
    fields: () => [typed("For", "for", "e.g. 30min; empty means until resumed"), reason()],
    mistake: (body) => /^[\d. ]+$/.test(body.for) && "For: add a unit, as in 30min or 2h",
  },
  "Resume": {
    request: ["DELETE", "pause"],
    meaning: "Enables automatic failover and restarts again.",
    fields: () => [],
  },
  "Restart pending": {
    request: ["POST", "restarts"],
    meaning: "Restarts members with a pending restart, one at a time. The primary switches over before its restart.",
    inStandbyCluster: "Restarts members with a pending restart, one at a time.",
    fields: () => [reason()],
    fixed: () => ({ pending: true, rolling: true }),
  },
  "Reinit": {
    request: ["POST", "reinits"],
    meaning: "Reinitializes a standby from a new base backup. The old data is kept until the standby streams.",
    fields: () => [standby("Member", "member"), reason()],
  },
};

let order = null; // the dialog's request: { name, fixed, body, situation, isSubmitted }; replaced for each check

function begin(name, blocker) {
  if (blocker && !mayOperate) { // unlike the other buttons, the one in a problem is never disabled
    fill($("said"), `${name}: enter a token with the scope operate first.`);
    return $("token").focus();
  }
  const { meaning, inStandbyCluster, fields, fixed } = ACTIONS[name];
  order = { name, fixed: fixed?.(blocker) };
  fill($("question"), `${name}: ${view.name}`);
  fill($("meaning"), (view.standby && inStandbyCluster) || meaning);
  fill($("confirm"), name);
  fill($("cancel"), "Cancel");
  $("confirm").hidden = $("again").hidden = false;
  fill($("checks"));
  $("fields").replaceChildren(...fields());
  $("dialog").showModal();
  check();
}

const isWithdrawn = ({ name, fixed }) => name === TERMINATE && !blockers().map(keyOf).includes(keyOf(fixed));
const WITHDRAWN = { outcome: "no", words: "this session is no longer reported as the blocker", checks: [] };

/** A dialog can stay open for longer than the queue lasts. */
function withdraw() {
  if (!$("dialog").open || $("confirm").disabled || !isWithdrawn(order)) return;
  $("confirm").disabled = true;
  drawAnswer(WITHDRAWN);
}

const situation = () => JSON.stringify([
  view.primary, view.verdict, view.paused, link.trouble, view.operations?.length, view.members?.map((m) => [m.role, m.state]),
]);

/** The result of a check holds only for the cluster that it has seen. */
function checkAgain() {
  if ($("dialog").open && !order.isSubmitted && order.situation !== situation()) check();
}

/** Sends the request; the outcome is yes, no or unknown. It is never retried, on this node or another. */
async function send({ name, body }, dryRun) {
  const [method, path] = ACTIONS[name].request;
  try {
    const signal = AbortSignal.timeout(ANSWER_MS);
    const response = await ask(link.url, path, { method, body: JSON.stringify(body), query: { dry_run: dryRun }, signal });
    const { id, code, message, detail, hint, checks = [] } = await response.json();
    const refused = response.status < 500 || code === "quorum.none";
    const words = [message, detail, hint].filter(Boolean).join("; ");
    return { outcome: response.ok ? "yes" : refused ? "no" : "unknown", words, checks, id };
  } catch {
    return { outcome: "unknown", words: `no response${dryRun ? "" : "; it may still take effect, so check Events"}`, checks: [] };
  }
}

const OUTCOMES = { yes: ["healthy", "Checks passed"], no: ["critical", "Refused"], unknown: ["stale", "Outcome unknown"] };

/** The node words its answers for the command line. Name this dialog's field, or say where the option is. */
function forThePage(words) {
  const reworded = (option, name) => {
    const label = $(`field-${name}`)?.labels[0].textContent;
    return label ? `the field “${label}”` : `the command line's \`${option}\``;
  };
  const parts = words.split("`").map((part, index) => (index % 2 ? part : part.replace(/(?<![\w-])--([a-z][a-z-]*)/g, reworded)));
  return withCode(parts.join("`"));
}

function drawAnswer({ outcome, words, checks }) {
  fill($("answer"), signed(...OUTCOMES[outcome]), forThePage(words));
  fill($("checks"), checks.sort((a, b) => a.ok - b.ok).map(({ ok, candidate, detail, code }) =>
    html("li", {}, signed(ok ? "healthy" : "critical", candidate || "cluster"), forThePage(`${detail} `), !ok && quiet(code))));
}

/** Runs a dry run. Only a checked request can be confirmed, and responses to earlier checks are ignored. */
async function check(afterMs = 0) {
  const body = { ...Object.fromEntries(new FormData($("order"))), ...order.fixed };
  const asked = (order = { ...order, body, situation: situation(), isSubmitted: false });
  $("confirm").disabled = true;
  fill($("answer"), "checking…");
  await new Promise((typedOut) => setTimeout(typedOut, afterMs));
  const mistake = ACTIONS[asked.name].mistake?.(body);
  const answer = mistake ? { outcome: "no", words: mistake, checks: [] } : order === asked && (await send(asked, true));
  if (order !== asked) return;
  drawAnswer(answer);
  $("confirm").disabled = answer.outcome !== "yes";
  withdraw();
}

async function carryOut() {
  const asked = order;
  asked.isSubmitted = true;
  $("confirm").disabled = true;
  fill($("answer"), "submitting…");
  const answer = await send(asked, false);
  const accepted = answer.outcome === "yes";
  fill($("said"), `${asked.name}: ${accepted && !ACTIONS[asked.name].isImmediate ? "accepted" : answer.words}`);
  followed = answer.id;
  if (order !== asked) return;
  if (!accepted) drawAnswer(answer);
  else if (ACTIONS[asked.name].isImmediate) drawDone(answer.words);
  else $("dialog").close();
}

/** The dialog stays open, because on a phone the rest of the page is far from the button that has opened it. */
function drawDone(words) {
  fill($("answer"), signed("healthy", "Done"), words);
  fill($("checks"));
  fill($("fields"));
  fill($("cancel"), "Close");
  $("confirm").hidden = $("again").hidden = true;
  $("cancel").focus();
}

async function unlock() {
  const shown = $("token").value.trim();
  const options = { headers: { authorization: `Bearer ${shown}` }, signal: AbortSignal.timeout(ANSWER_MS) };
  // A dry run changes nothing, and needs the same scope as the actions.
  const response = await ask(link.url, "pause", { ...options, method: "DELETE", query: { dry_run: true } }).catch(() => null);
  if (!response || response.status === 429) return fill($("said"), "? No response.");
  if (response.status === 401) return fill($("said"), "✗ Invalid token.");
  [token, $("token").value] = [shown, ""];
  mayOperate = response.status !== 403;
  fill($("said"), mayOperate ? "Unlocked until this page is closed." : "This token can only view. Actions need the scope operate.");
  drawActions();
  if (mayOperate) $("actions").firstChild.focus();
}

function forget(words) {
  token = "";
  mayOperate = false;
  fill($("said"), words);
  drawActions();
}

function lock() {
  forget("Locked.");
  $("token").focus();
}

/** Copies with execCommand, because the Clipboard API is unavailable over plain HTTP. */
function copy(title, button) {
  $(title).select();
  fill($("said"), document.execCommand("copy") ? `${title}: copied. Add your role and database.` : "Copying failed.");
  button.focus();
}

const BUTTONS = { lock, cancel: () => $("dialog").close(), again: check, confirm: carryOut };

document.addEventListener("click", ({ target }) => {
  if (target.dataset.action) begin(target.dataset.action, target.dataset.blocker);
  else if (target.dataset.copy) copy(target.dataset.copy, target);
  else BUTTONS[target.id]?.();
});
document.addEventListener("submit", (event) => event.preventDefault());
document.addEventListener("visibilitychange", () => document.hidden && link.stream?.abort());
$("unlock").addEventListener("submit", unlock);
$("order").addEventListener("input", () => check(300));

drawActions();
tick();
follow();
