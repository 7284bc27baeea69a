// The console over TLS, as a super user and as a user with one topic. team.py provides the data.
// usage: node team.js CHROMIUM FOLDER URL PID
"use strict";

const assert = require("node:assert/strict");
// The type check runs without the suite's packages.
const { chromium } = require("node:module").createRequire(__filename)("playwright-core");

const [executablePath, folder, home, otherBroker] = process.argv.slice(2);
/** @type {any} */
let page;
/** @type {string[]} */
const problems = [];
/** Every response of the API since the last login. @type {Promise<string>[]} */
let responses = [];

const go = (/** @type {string} */ hash) => page.goto("about:blank").then(() => page.goto(`${home}#/${hash}`));
const sees = (/** @type {string | RegExp} */ text) => page.getByText(text).first().waitFor();
const click = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true }).last().click();

/** @type {(selector: string, expected: string[]) => Promise<void>} */
async function shows(selector, expected) {
  await page.locator(selector).nth(expected.length - 1).waitFor();
  assert.deepEqual(await page.locator(selector).allInnerTexts(), expected);
}

/** @param {string} name */
async function screenshot(name) {
  assert.doesNotMatch(await page.locator("body").innerText(), /\[object |undefined|NaN/);
  assert.equal(await page.locator("main img, main b").count(), 0);
  for (const [device, width] of [["phone", 390], ["desk", 1280]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.screenshot({ path: `${folder}/team-${name}-${device}.png` });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
  }
}

/** @param {string} user */
async function logIn(user, password = `${user}-secret`) {
  await page.getByLabel("User name").fill(user);
  responses = [];
  await page.getByLabel("Password").fill(password);
  await click("Log in");
}

/** @type {Record<string, () => Promise<void>>} */
const STEPS = {
  "alice logs in, and sees only her topic": async () => {
    await go("");
    await logIn("alice", "wrong");
    await sees("Invalid user name or password.");
    await screenshot("login");
    await logIn("alice");
    await shows("td:first-child a", ["orders"]);
    // She lacks DescribeConfigs.
    await shows('td[data-name="Cleanup policy"]', ["–"]);
    await screenshot("alice-topics");
    assert.equal(await page.getByRole("button", { name: "Create topic" }).count(), 0);
  },
  "records are decoded and filtered by field, and aborted ones are marked": async () => {
    await go("topics/orders");
    await shows(".head button", ["Produce record"]);
    await sees("4242 (int64)");
    await sees("confirmed");
    assert.match(await page.locator(".record", { hasText: "aborted" }).innerText(), /withdrawn/);
    await screenshot("alice-records");
    await page.getByLabel("Field equals").fill("id=9007199254740993");
    await page.locator(".record").nth(1).waitFor({ state: "detached" });
    await page.locator(".record", { hasText: "9007199254740993" }).locator("button").click();
    await page.getByRole("link", { name: "schema 2" }).click();
    await shows("h1:has-text('value')", ["orders-value"]);
  },
  "schemas are compared, tested and registered": async () => {
    await go("schemas");
    await shows("td:first-child a", ["orders-value"]);
    await go("schemas/orders-value");
    await page.getByLabel("Changes since version").selectOption("1");
    await page.locator("ins", { hasText: "note" }).waitFor();
    await shows(".head button", ["Test compatibility", "New version"]);
    await screenshot("alice-diff");
    await click("Test compatibility");
    await page.locator("[name=schema]").fill('"int"');
    await click("Test");
    await sees("TYPE_MISMATCH");
    await go("schemas");
    await click("Register schema");
    await page.locator("[name=schema]").fill('"long"');
    for (const [subject, outcome] of [["other-key", "lacks the permission"], ["orders-key", "Version 1 has schema ID 5."]]) {
      await page.locator("[name=subject]").fill(subject);
      await click("Register");
      await sees(outcome);
    }
  },
  "lag includes partitions without a commit, and one partition is reset": async () => {
    await go("topics/orders/groups");
    await shows("td:first-child a", ["orders-idle", "orders-live"]);
    await shows("td[data-name=Lag]", ["4", "7"]);
    await go("groups?id=orders-idle");
    await click("Reset partition 1 of orders");
    await click("Preview");
    await click("Reset 1 offset");
    await sees("Offsets reset.");
    await go("groups?id=orders-idle");
    await shows("td[data-name=Lag]", ["4", "1", "0"]);
    await screenshot("alice-group");
  },
  "no page tells alice about anything else": async () => {
    for (const hash of ["groups", "transactions", "topics?internal=true", "topics/orders/partitions"]) {
      await go(hash);
      await page.waitForLoadState("networkidle");
    }
    for (const hash of ["brokers", "users", "quorum", "mirrors", "znodes", "clients", "connections", "topics/__consumer_offsets/partitions", "schemas?id=3"]) {
      await go(hash);
      await sees(/permission|authoriz|super\.users/i);
    }
    assert.doesNotMatch((await Promise.all(responses)).join(), /payroll/);
    await go("topics/payroll");
    await sees(/permission/);
    await screenshot("alice-denied");
  },
  "the super user sees all topics, disks, settings and committed offsets": async () => {
    await click("Log out");
    await logIn("admin");
    await page.locator("svg.chart").first().hover();
    await sees(/^at \d/);
    await screenshot("admin-overview");
    await go("topics");
    await shows("td:first-child a", ["orders", "payroll"]);
    await go("brokers/2");
    await page.locator("meter").waitFor();
    await sees("super.users");
    await screenshot("admin-broker");
    await go("topics/__consumer_offsets");
    await sees(/"group": ?"payroll"/);
    await screenshot("admin-offsets");
    assert.equal(await page.locator(".head button").count(), 0);
    await go("topics/__consumer_offsets/partitions");
    await sees("Topic ID");
    assert.equal(await page.getByRole("button", { name: "Add partitions" }).count(), 0);
  },
  "an offline partition is shown as such": async () => {
    process.kill(Number(otherBroker), "SIGKILL");
    await go("");
    await sees("broker 3 down");
    await sees("2 of 3");
    for (const [name, hash] of [["offline", "topics/payroll/partitions"], ["offline-records", "topics/payroll"]]) {
      await go(hash);
      await page.locator("main span.bad").first().waitFor();
      await screenshot(`admin-${name}`);
    }
  },
};

async function main() {
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-background-networking"] });
  page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.on("pageerror", (/** @type {Error} */ error) => problems.push(String(error.stack)));
  page.on("requestfinished", (/** @type {{ response(): Promise<Response> }} */ request) => responses.push(request.response().then((it) => it.text()).catch(String)));
  let failed = 0;
  for (const [title, step] of Object.entries(STEPS)) {
    await step().catch(async (error) => problems.push(error.stack, await page.locator("body").innerText()));
    failed += Number(problems.length > 0);
    console.log([`${problems.length ? "FAILED" : "ok    "}  ${title}`, ...problems.splice(0)].join("\n"));
  }
  await browser.close();
  console.log(`${Object.keys(STEPS).length - failed} passed, ${failed} failed`);
  process.exitCode = failed ? 1 : 0;
}

main();
