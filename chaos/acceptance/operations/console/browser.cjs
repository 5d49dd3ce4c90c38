// Looks at the console as its users do. console_browser.py starts it, and names the consoles and the nodes' processes.
// It waits for conditions, never for time.
"use strict";

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { createInterface } = require("node:readline");
const { source: axe } = require("axe-core");
const { chromium } = require("playwright-core");

const setting = JSON.parse(process.argv[2]);
const PATIENCE_MS = 60_000;
const LARGEST = "92,233,720,368,547,758.07";
const faults = [];

const tercet = (...words) => execFileSync(setting.tercet, [...words, "--endpoint", setting.endpoint], { encoding: "utf8" });
const sees = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

// Has console_browser.py take one of its `Steps`, and returns the result.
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
      await page.getByRole("link", { name: older }).click();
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
  const after = (key, hours) => {
    const placed = stored.find(({ entry }) => entry.key === key).recordedAtUs / 1000;
    return new Date(placed + hours * 3_600_000).toISOString().slice(0, 19).replace("T", " ");
  };
  for (const [key, en, zh] of [
    ["endless", "No deadline.", "无截止时间"],
    ["by-date", "Expires with business date 2026-01-06.", "于营业日 2026-01-06 结束时到期"],
    ["by-itself", `Times out at ${after("by-itself", 1)} UTC. It has its own`, `于 ${after("by-itself", 1)} UTC 超时。 本笔圈存自带`],
    ["by-journal", `Times out at ${after("by-journal", 3)} UTC. The journal's`, `于 ${after("by-journal", 3)} UTC 超时。 圈存时账簿`],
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
  kill("c1");
  await sees(page, "#recovery", "The console cannot see the cluster");
  assert.doesNotMatch(await page.locator("main").innerText(), /Down|no leader/i);
  await review(page, "no-contact");
}

async function main() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
  const browser = await chromium.launch({ executablePath: setting.chromium, args });
  const page = await browser.newPage({ locale: "en-GB", viewport: { width: 1440, height: 900 } });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => faults.push(`${page.url()}: ${error}`));
  page.on("console", (message) => /Content Security Policy/.test(message.text()) && faults.push(message.text()));
  try {
    for (const part of [screens, forecasts, search, following, spans, nodes, weaknesses, holds, withoutTheRole, losses]) await part(page);
  } catch (error) {
    console.error(await page.locator("body").innerText(), faults);
    throw error;
  } finally {
    await browser.close();
    process.stdin.destroy();
  }
  assert.deepEqual(faults, []);
}

main();
