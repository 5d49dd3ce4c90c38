// Looks at the console as its users do. console_browser.py and console_outages.py start it, and name the consoles and a tour.
// It waits for conditions, never for time.
"use strict";

const assert = require("node:assert/strict");
const { execFileSync, spawnSync } = require("node:child_process");
const { createInterface } = require("node:readline");
const { source: axe } = require("axe-core");
const { chromium } = require("playwright-core");

const setting = JSON.parse(process.argv[2]);
const PATIENCE_MS = 60_000;
const LARGEST = "92,233,720,368,547,758.07";
const faults = [];

const tercet = (...words) => execFileSync(setting.tercet, [...words, "--endpoint", setting.endpoint], { encoding: "utf8" });
const sees = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

// Has the trial take one of its `Steps`, and returns the result.
const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
async function ask(step) {
  console.log(step);
  return JSON.parse((await answers.next()).value);
}

// Opens a view, and waits until it has read its data.
async function open(page, address, selector, text) {
  await page.goto(address);
  await sees(page, selector, text);
}

// Has `look` check an English and a Chinese page side by side. It gets the page, the language, and a function that picks one of two texts.
async function inBoth(page, look) {
  const pages = [page, page.context().pages()[1]];
  await Promise.all(["en", "zh"].map((lang, at) => look(pages[at], lang, (...texts) => texts[at])));
  await pages[1].goto("about:blank");
}

// The page fits its window at both widths, and axe-core finds no serious fault in it.
async function review(page, name) {
  await page.evaluate(axe);
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    const found = await page.evaluate(async () => {
      const { violations } = await axe.run({ resultTypes: ["violations"] });
      const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
      const isWide = document.documentElement.scrollWidth > innerWidth;
      return [...serious.map(({ id, nodes }) => `${id} at ${nodes[0].target}`), ...(isWide ? ["it is wider than its window"] : [])];
    });
    faults.push(...found.map((fault) => `${name} at ${width} px: ${fault}`));
    if (setting.pictures) await page.screenshot({ path: `${setting.pictures}/${name}-${width}.png`, fullPage: true });
  }
}

async function screens(page) {
  for (const [name, path, selector, english, chinese] of [
    ["overview", "?", "h1", "Any one datacenter can be lost without losing data.", "任一数据中心"],
    ["node", "node?name=c1&", "#spared", "class geo would stop", "异地级支付将中断"],
    ["events", "events?", "#events", "Leader ready", "主节点就绪"],
    ["drills", "drills?", "#drills", "Digest matches _drills", "摘要与 _drills 一致"],
    ["journals", "journals?", "#journals", "cnaps", "营业日"],
    ["positions", "positions?", ".positions", "Sums to zero", "轧差平衡"],
    ["entries", "journal?journal=cnaps&", "#entries", "Refused: A limit would be exceeded"],
    ["settled", "positions?journal=cnaps&session=1&", ".positions", "RTGS-4711"],
    ["accounts", "accounts?journal=edge&", "#accounts", `-${LARGEST}`],
    ["statement", "statement?journal=cnaps&account=ICBKCNBJ&from=2026-01-05&to=2026-01-05&", "#statement", "Settlement"],
    ["days", "days?journal=cnaps&", ".day .badge", /^Sealed$/],
  ]) {
    await open(page, `${setting.auditor}${path}lang=en`, selector, english);
    await review(page, name);
    if (!chinese) continue;
    await page.getByRole("link", { name: "中文" }).click();
    await sees(page, selector, chinese);
    await page.emulateMedia({ colorScheme: "dark" });
    await review(page, `${name}-zh-dark`);
    await page.emulateMedia({ colorScheme: "light" });
  }
  await open(page, `${setting.auditor}drills`, "#drills", "Digest differs from _drills");
  await page.locator("article", { hasText: "Digest matches" }).getByRole("link").click();
  await sees(page, "h1", "Drill zone-loss");
  await review(page, "report");
}

// Each switch says what `tercet status` says. They are compared until they agree, because a busy machine may change its leader in between.
async function forecasts(page) {
  await page.goto(setting.auditor);
  for (const area of ["zone:a", "zone:b", "zone:c", "site:east", "site:west"]) {
    await page.locator(`[data-area="${area}"] > .head`).getByRole("switch").click();
    await page.locator(`[data-area="${area}"].gone`).waitFor();
    for (const deadline = Date.now() + PATIENCE_MS; ; ) {
      const losses = JSON.parse(tercet("status", "--json")).nodes.flatMap((node) => node.status?.groups[0].losses ?? []);
      const loss = losses.find(({ kind, name }) => `${kind}:${name}` === area) ?? {};
      const leaders = loss.leaderNodes ?? [];
      const writable = loss.cityWritable ? (loss.geoWritable ? "city, geo" : "city only") : "nothing";
      const wanted = `${leaders.join(" or ") || "nobody"} would lead.*Still writable: ${writable}\\. Class city would lose ${loss.rpo?.[0].entries ?? 0} entr`;
      const said = await page.locator("#what-if").innerText();
      const outlined = await page.locator(".tile.next strong").allInnerTexts();
      if (loss.name && new RegExp(wanted).test(said) && String(outlined) === String(leaders)) break;
      assert(Date.now() < deadline, `${area}: the page says "${said}", and the status ${JSON.stringify(loss)}`);
    }
    if (area === "zone:a") await review(page, "what-if");
  }
}

async function search(page) {
  const find = async (text, selector, wanted) => {
    await page.goto(setting.auditor);
    await page.getByRole("searchbox").fill(text);
    await page.keyboard.press("Enter");
    await sees(page, selector, wanted);
  };
  await find("ord-1", "#voucher", setting.uetr);
  await find(setting.uetr.toUpperCase(), "#voucher", "12,500.00");
  await sees(page, "#trail", "Reversal");
  await review(page, "voucher");
  await find("no-such-key", "#searched", /cnaps, .*edge/);
  await sees(page, "main", "Nothing was found.");
  await find("too-much", "#voucher", /ABOCCNBJ: short by [\d,.]+ CNY/);
  await review(page, "refused");
  await find("2", "main", "such as #17");
  await page.getByRole("link", { name: "Show the entry with seq #2" }).click();
  await sees(page, "main", "open-ICBKCNBJ");
  await open(page, `${setting.auditor}search?journal=cnaps&q=%233`, "#voucher", "KEYED-LIKE-A-SEQ");
  await find("largest", "#voucher", LARGEST);
  await review(page, "largest");
  await page.getByRole("link", { name: "<b>清算", exact: true }).click();
  await sees(page, "#statement h2", "<b>清算");
  assert.equal(await page.locator("b").count(), 0);
}

// The list follows the journal, unless it is paused or holds a selection.
async function following(page) {
  const append = (key) => {
    const input = JSON.stringify({ key, kind: "NOTE", businessDate: "2026-01-05" });
    execFileSync(setting.tercet, ["append", "--journal", "edge", "--file", "-", "--endpoint", setting.endpoint], { input, stdio: "pipe" });
  };
  await open(page, `${setting.auditor}journal?journal=edge`, "#entries", "largest");
  await page.getByRole("button", { name: "Pause" }).click();
  await sees(page, "h2", "Paused");
  append("while-paused");
  await sees(page, "h2", "Paused: 1 entry newer");
  assert.doesNotMatch(await page.locator("#entries").innerText(), /while-paused/);
  await page.getByRole("button", { name: "Resume" }).click();
  await sees(page, "#entries", "while-paused");
  await page.locator("#entries .key").first().selectText();
  append("while-selected");
  await page.locator("#entries[data-stale]").waitFor();
  assert.equal(await page.evaluate(() => String(getSelection()).trim()), "while-paused");
  await page.evaluate(() => getSelection().removeAllRanges());
  await sees(page, "#entries", "while-selected");
}

// Disk space and latency are the nodes' own, and a tile leads to its node's page.
async function nodes(page) {
  await open(page, setting.auditor, "#nodes", /[\d.]+ [MGT]iB free of/);
  for (const deadline = Date.now() + PATIENCE_MS; !/\d ms/.test(await page.locator("#nodes").innerText()); ) {
    const input = JSON.stringify({ key: `timed-${Date.now()}`, kind: "NOTE", businessDate: "2026-01-05" });
    execFileSync(setting.tercet, ["append", "--journal", "edge", "--file", "-", "--endpoint", setting.endpoint], { input, stdio: "pipe" });
    assert(Date.now() < deadline, "no node shows a latency");
  }
  await sees(page, ".sparkline", /Latency p99\s*[\d.,]+ ms/);
  await review(page, "latency");
  await page.locator('.tile[data-node="b2"]').getByRole("link").click();
  await sees(page, "#spared", "can be spared");
  await sees(page, "#facts", "Certificate valid until");
}

// The newest entries of a span come first, and the form stays when its times are wrong.
async function spans(page) {
  const seqs = async () => (await page.locator("#entries tbody a").allInnerTexts()).map((seq) => Number(seq.slice(1)));
  const stored = tercet("read", "--journal", "cnaps").trim().split("\n").map(JSON.parse);
  const secondOf = (key) => Math.floor(stored.find(({ entry }) => entry.key === key).recordedAtUs / 1e6);
  const [since, until] = [secondOf("first-0"), secondOf("second-0") + 1];
  const within = stored.filter(({ recordedAtUs }) => recordedAtUs >= since * 1e6 && recordedAtUs < until * 1e6);
  const wanted = within.map(({ seq }) => Number(seq)).reverse();
  const show = async (...times) => {
    for (const [at, name] of ["since", "until"].entries()) {
      await page.locator(`[name=${name}]`).fill(new Date(times[at] * 1000).toISOString().replace(/(:00)?\.000Z$/, ""));
    }
    await page.locator(".fields button").click();
  };
  for (const [lang, byTime, count, older, empty, reversed, noTime] of [
    ["en", "By time", `${wanted.length} entries in this time`, "Older", "Nothing was recorded", "The end lies before the beginning", "is not a time"],
    ["zh", "按时间查询", `共 ${wanted.length} 笔`, "更早", "没有分录", "截止时间早于起始时间", "不是有效的时间"],
  ]) {
    await page.goto(`${setting.auditor}journal?journal=cnaps&lang=${lang}`);
    await page.getByRole("link", { name: byTime }).click();
    await show(until, since);
    await sees(page, "#entries", reversed);
    await show(since - 7200, since - 3600);
    await sees(page, "#entries", empty);
    await show(since, until);
    await sees(page, "#entries", count);
    const shown = await seqs();
    await review(page, `span-${lang}`);
    while (await page.getByRole("link", { name: older }).count()) {
      await page.getByRole("link", { name: older }).first().click();
      await sees(page, "#entries tbody a", new RegExp(`^#${shown.at(-1) - 1}$`));
      shown.push(...(await seqs()));
    }
    assert.deepEqual(shown, wanted);
    await open(page, `${setting.auditor}span?journal=cnaps&since=%3Cb%3Enoon&lang=${lang}`, "#entries", noTime);
    assert.deepEqual([await page.locator("b").count(), await page.locator(".fields").count()], [0, 1]);
  }
}

// The banner begins with a fault's cause, and the map draws it without scrolling.
async function weaknesses(page) {
  for (const [step, drawn, node, english, chinese] of [
    ["cut_a_link", '.dead[data-from="b1"][data-to="c1"] .cross[d]', "b1", [/^The link between b1 and c1 is dead\./, "No link to c1"], [/^节点 b1 与 c1 之间的链路已中断/, "与 c1 链路中断"]],
    ["slow_a_disk", '.tile.warn[data-node="b2"]', "b2", [/^Node b2 has a slow disk: a flush takes \d/, "Slow disk"], [/^节点 b2 磁盘缓慢/, "磁盘缓慢"]],
    // A full line can delay c1's probes, too. The banner then names that first, because it is why c1 is behind.
    ["hold_a_node_back", '.behind[data-to="c1"][d]', "c1", [/^Node c1 (is behind|answers late\..* Node c1 is behind)\./, "Behind"], [/^节点 c1 (响应迟缓.*节点 c1 )?日志落后/, "日志落后"]],
  ]) {
    if ((await ask(step)) === false) continue;
    for (const [lang, [cause, label]] of [["en", english], ["zh", chinese]]) {
      await open(page, `${setting.auditor}?lang=${lang}`, "h1", cause);
      await sees(page, `.tile[data-node="${node}"]`, label);
      await page.waitForFunction((selector) => {
        const box = document.querySelector(selector)?.getBoundingClientRect();
        return box?.height > 0 && box.bottom < innerHeight;
      }, drawn);
      await review(page, `${step}-${lang}`);
    }
    await ask("heal");
  }
  await open(page, setting.auditor, "h1", /^Accepting payments\. Any one datacenter/);
  assert.equal(await page.locator(".dead, .behind, .fault").count(), 0);
}

// An open hold shows the deadline that it was placed with. The alarm of the cap names the account to those who may read it.
async function holds(page) {
  await ask("place_holds");
  const stored = tercet("read", "--journal", "switch").trim().split("\n").map(JSON.parse);
  const after = (key, seconds) => {
    const placed = stored.find(({ entry }) => entry.key === key).recordedAtUs / 1000;
    return new Date(placed + seconds * 1000).toISOString().slice(0, 19).replace("T", " ");
  };
  for (const [key, en, zh] of [
    ["endless", "No deadline.", "无截止时间"],
    ["by-date", "Expires with business date 2026-01-06.", "于营业日 2026-01-06 结束时到期"],
    ["by-itself", `Times out at ${after("by-itself", 3750)} UTC. It has its own time-out of 1 h 2 min 30 s.`, `于 ${after("by-itself", 3750)} UTC 超时。 本笔圈存自带 1 小时 2 分钟 30 秒`],
    ["by-journal", `Times out at ${after("by-journal", 10800)} UTC. The journal's`, `于 ${after("by-journal", 10800)} UTC 超时。 圈存时账簿`],
  ]) {
    for (const [lang, deadline] of Object.entries({ en, zh })) {
      await open(page, `${setting.auditor}search?journal=switch&q=${key}&lang=${lang}`, "#deadline", deadline);
      assert.doesNotMatch(await page.locator("#voucher").innerText(), /Booked|已记账/);
    }
  }
  await review(page, "hold-zh");
  await open(page, `${setting.auditor}?lang=zh`, ".notice", /净借记限额即将用尽.*"PAYER-BANK" has used 85 %/);
  await open(page, setting.auditor, ".notice", /A cap is nearly used up.*"PAYER-BANK" has used 85 %/);
  await open(page, setting.operator, ".notice", "switch: an account has used 85 %");
  assert.doesNotMatch(await page.content(), /PAYER-BANK/);
}

// The positions of a journal have its own alarms, and no other journal's.
async function alarms(page) {
  await inBoth(page, async (page, lang) => {
    await open(page, `${setting.auditor}positions?journal=switch&lang=${lang}`, ".notice", "PAYER-BANK");
    await open(page, `${setting.auditor}positions?journal=cnaps&lang=${lang}`, "#caps", "ICBKCNBJ");
    assert.doesNotMatch(await page.locator("main").innerText(), /PAYER-BANK/);
  });
}

// The pages of a statement have the lines and references of `tercet statement`, and their totals follow each other.
async function statements(page) {
  await ask("pay_and_undo");
  const rows = tercet("statement", "RECEIVER", "--journal", "paged").split("\n").map((line) => line.trim().split(/\s+/));
  const references = rows.filter((row) => row.includes("SENDER")).map((row) => row[row.indexOf("SENDER") + 1]);
  assert.deepEqual([references.length, references[0]], [511, "TX-1"]);
  await inBoth(page, async (page, lang, t) => {
    const totals = () => page.locator(".totals dd").allInnerTexts();
    const inCny = (...amounts) => amounts.map((amount) => `${amount} CNY`);
    const whole = ["0.00", "0.01", "1,303.05", "1,303.04"];
    await open(page, `${setting.auditor}statement?journal=paged&account=RECEIVER&lang=${lang}`, ".totals", t("Closing", "期末余额"));
    assert.deepEqual(await totals(), inCny(...whole, "0.00", "0.00", "1,252.50", "1,252.50"));
    const shown = await page.locator("#statement .key").allTextContents();
    await page.locator(".pager a", { hasText: t("Next page", "下一页") }).first().click();
    await sees(page, ".pager", t("First page", "首页"));
    assert.deepEqual(await totals(), inCny(...whole, "1,252.50", "0.01", "50.55", "1,303.04"));
    assert.deepEqual([...shown, ...(await page.locator("#statement .key").allTextContents())], references);
  });
  await review(page, "statement-page");
}

// The links to other pages are seen without scrolling, and lead both ways.
async function paging(page) {
  await inBoth(page, async (page, lang, t) => {
    const [byTime, newer, older] = [t("By time", "按时间查询"), t("Newer", "较新"), t("Older", "更早")];
    const link = (word) => page.locator("main a", { hasText: word }).first();
    await open(page, `${setting.auditor}journal?journal=paged&to=60&lang=${lang}`, "#entries", "#60");
    assert((await link(byTime).boundingBox()).y < 450, "the link to a span of time is above the list");
    await link(newer).click();
    await sees(page, "#entries tbody tr:first-child", "#110");
    await open(page, `${setting.auditor}span?journal=paged&to=110&lang=${lang}`, ".pager", older);
    await link(newer).click();
    await sees(page, "#entries tbody tr:first-child", "#160");
  });
}

// A voucher says how its payment was undone.
async function fates(page) {
  await inBoth(page, async (page, lang, t) => {
    await open(page, `${setting.auditor}search?journal=paged&q=k-1&lang=${lang}`, "#voucher .badge", t(/^Returned$/, /^已全额退汇$/));
  });
  tercet("hold", "post", "held", "--journal", "paged");
  const post = JSON.parse(tercet("read", "--journal", "paged", "--newest-first", "--limit", "1")).entry.key;
  tercet("reverse", "--journal", "paged", "--key", post);
  await inBoth(page, async (page, lang, t) => {
    await open(page, `${setting.auditor}search?journal=paged&q=held&lang=${lang}`, "#voucher .title", t(/Hold #.*Posted\s*Reversed$/, /圈存 #.*已入账\s*已全额冲正$/));
  });
}

// While a recovery is open, whatever is found or not found comes with a notice, on the pages and from the commands.
async function incomplete(page) {
  await inBoth(page, async (page, lang, t) => {
    for (const path of ["search?q=lost-payment", "entry?journal=cnaps&seq=99999", "accounts?journal=edge"]) {
      await open(page, `${setting.auditor}${path}&lang=${lang}`, "#incomplete", t("This answer may be incomplete.", "此结果可能不完整。"));
    }
  });
  for (const [code, ...words] of [[0, "find", "lost-payment"], [3, "entry", "lost-payment"], [0, "balance"], [0, "statement", "ICBKCNBJ"], [0, "hold", "list"]]) {
    const { status, stderr } = spawnSync(setting.tercet, [...words, "--journal", "cnaps", "--json", "--endpoint", setting.survivor], { encoding: "utf8" });
    assert(status === code && stderr.includes('"notice":"not-salvaged"'), `${words}: exit code ${status}: ${stderr}`);
  }
}

async function withoutTheRole(page) {
  for (const path of ["journals", "journal?journal=cnaps", "positions", "search?q=E2E-7", "entry?journal=cnaps&seq=9", "accounts?journal=cnaps", "days?journal=cnaps"]) {
    await open(page, setting.operator + path, "main", "roles: reader");
    assert.doesNotMatch(await page.content(), /ICBKCNBJ|2026-01-0|ord-1/, path);
  }
  await review(page, "denied");
  await open(page, `${setting.operator}drills`, "#drills", "Only an auditor can check");
  await open(page, setting.operator, "h1", "Accepting payments.");
  process.kill(setting.operatorPid, "SIGTERM");
  await page.locator("main[data-stale]").waitFor();
  await page.getByRole("alert").waitFor();
}

// An open page shows each loss by itself, also while a switch has the focus.
async function losses(page) {
  const kill = (...names) => names.forEach((name) => process.kill(setting.pids[name], "SIGKILL"));
  await open(page, setting.auditor, "h1", "Accepting payments.");
  await page.getByRole("switch").first().focus();
  kill("a1", "a2");
  await sees(page, "h1", /^Datacenter a is out of contact\. Accepting payments\..* Losing node b1 or b2 or c1 would stop payments\./);
  await page.locator('.wires .lost[data-to="a1"][d]').waitFor({ state: "attached" });
  await review(page, "zone-lost");
  // Only a leader reports a lost member, and the next loss leaves none.
  await open(page.context().pages()[1], `${setting.auditor}events`, "#events", "Contact lost");
  kill("b1", "b2");
  await sees(page, "h1", /Not accepting payments\..*1 of 5 nodes/);
  await sees(page, "#recovery", /tercet takeover --endpoint 127\.0\.0\.1:\d+ --plan/);
  await review(page, "city-lost");
  for (const [name, path, selector, text] of [
    ["events", "events", "#events", "Contact lost"],
    ["entries", "journal?journal=cnaps", "#entries", "ICBKCNBJ"],
    ["positions", "positions", ".positions", "Sums to zero"],
    ["voucher", `search?q=${setting.uetr}`, "#voucher", "12,500.00"],
  ]) {
    await open(page, setting.auditor + path, selector, text);
    if (name !== "events") await sees(page, "main", "Local read from c1.");
    await review(page, `city-lost-${name}`);
  }
  await ask("take_over");
  await open(page, `${setting.auditor}?lang=zh`, "h1", /^已确认的支付可能仍有缺失。/);
  await open(page, `${setting.auditor}search?journal=switch&q=by-journal`, "#deadline", "is suspended");
  await open(page, setting.auditor, "h1", /^Acknowledged payments may be missing\. Accepting payments\./);
  assert.doesNotMatch(await page.locator("h1").innerText(), /without losing data/);
  await review(page, "not-salvaged");
  await incomplete(page);
  await open(page, setting.auditor, "h1", "Accepting payments.");
  kill("c1");
  await sees(page, "#recovery", "The console cannot see the cluster");
  assert.doesNotMatch(await page.locator("main").innerText(), /Down|no leader/i);
  await review(page, "no-contact");
}

// Notes the overview at each change, from now until the function that it returns is called.
async function record(page) {
  await page.evaluate(() => {
    const texts = (selector) => [...document.querySelectorAll(selector)].map((found) => found.textContent);
    window.seen = [];
    new MutationObserver(() => {
      const [headline] = texts("h1 strong");
      seen.push({ at: Date.now(), headline, areas: texts("#map .head .badge"), faults: texts(".tile .fault"), cutOff: texts(".tile.bad") });
    }).observe(document.querySelector("main"), { subtree: true, childList: true, characterData: true });
  });
  return () => page.evaluate(() => seen);
}

// What the overview has shown in each language, from its first headline that `wanted` picks until the drill's fault ends.
async function duringDrill(page, step, wanted, look) {
  const isBegun = Promise.withResolvers();
  const ready = [];
  const shown = [];
  let over;
  await inBoth(page, async (page, lang, t) => {
    await open(page, `${setting.auditor}?lang=${lang}`, "h1", t("Accepting payments.", "正常受理支付。"));
    const seen = await record(page);
    if (ready.push(lang) === 2) isBegun.resolve(ask(step));
    const headline = wanted(await isBegun.promise, t);
    await sees(page, "h1 strong", headline);
    if (lang === "en") await look?.(page);
    const endedAt = await (over ??= ask("end_drill"));
    const all = await seen();
    const during = all.slice(all.findIndex((one) => one.headline === headline)).filter(({ at }) => at < endedAt);
    assert(during.length >= 3 && during.every((one) => one.headline === headline), JSON.stringify(all, null, 1));
    shown.push(...during);
  });
  return shown;
}

async function zoneLoss(page) {
  const wanted = (zone, t) => t(`Datacenter ${zone} is out of contact.`, `数据中心 ${zone} 已失联。`);
  for (const { areas, faults, cutOff } of await duringDrill(page, "lose_the_leaders_zone", wanted, picture)) {
    assert.doesNotMatch(String([areas, faults]), /Down|不可用|No link|链路中断/);
    assert.doesNotMatch(String(cutOff), /ms ago|毫秒前/);
  }
}

// The overview down to its map, for the README.
async function picture(page) {
  if (!setting.pictures) return;
  await sees(page, "h1", /out of contact\. Accepting payments\. Losing/);
  await page.locator(".wires .lost[d]").first().waitFor({ state: "attached" });
  const { y, height } = await page.locator("#map").boundingBox();
  await page.screenshot({ path: `${setting.pictures}/console.png`, clip: { x: 0, y: 0, width: 1440, height: y + height + 12 } });
}

async function linkCut(page) {
  const wanted = (_, t) => t("The link between datacenters a and b is dead.", "数据中心 a 与 b 之间的链路已中断。");
  for (const { areas, cutOff } of await duringDrill(page, "cut_the_city_link", wanted)) {
    assert.deepEqual(areas, []);
    assert.doesNotMatch(String(cutOff), /ms ago|毫秒前/);
  }
}

async function deadline(page) {
  await ask("place_a_brief_hold");
  await inBoth(page, async (page, lang, t) => {
    await open(page, `${setting.auditor}search?journal=switch&q=brief&lang=${lang}`, "#voucher .badge", t("Open hold", "圈存中"));
    await sees(page, "#voucher .badge", t("Timed out", "已超时解圈"));
  });
}

// Without a quorum, journals are read from a node that has not restarted. If there is none, the page says so until there is a leader.
async function restarts(page) {
  const shows = (path, selector, ...texts) => inBoth(page, (page, lang, t) => open(page, `${setting.auditor}${path}&lang=${lang}`, selector, t(...texts)));
  await ask("leave_two_and_restart_one");
  await shows("journal?journal=switch", "main", /Local read from c1.*brief/s, /本地读取，来自节点 c1.*brief/s);
  await ask("leave_the_restarted_one");
  await shows("accounts?journal=switch", "#unreadable", "No journal can be read until there is a leader.", "选出主节点之前，无法读取任何账簿。");
  await review(page, "unreadable");
  await ask("bring_a_majority_back");
  await page.locator("#accounts").waitFor();
}

const TOURS = {
  screens: [screens, forecasts, search, following, spans, nodes, weaknesses, holds, alarms, withoutTheRole, losses],
  outages: [zoneLoss, linkCut, statements, paging, fates, deadline, restarts],
};

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
  const browser = await chromium.launch({ executablePath: setting.chromium, args });
  const context = await browser.newContext({ locale: "en-GB", viewport: { width: 1440, height: 900 } });
  context.setDefaultTimeout(PATIENCE_MS);
  context.on("weberror", (error) => faults.push(`${error.page()?.url()}: ${error.error()}`));
  context.on("console", (message) => /Content Security Policy/.test(message.text()) && faults.push(message.text()));
  const [page] = [await context.newPage(), await context.newPage()];
  try {
    for (const part of TOURS[setting.tour]) await part(page);
  } catch (error) {
    for (const one of context.pages()) console.error(await one.locator("body").innerText());
    console.error(faults);
    throw error;
  } finally {
    await browser.close();
    process.stdin.destroy();
  }
  assert.deepEqual(faults, []);
}

main();
