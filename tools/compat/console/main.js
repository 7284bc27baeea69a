// The console in a real browser. usage: node main.js HOST:PORT CHROMIUM FOLDER [PID]; the process is another broker of the cluster, which is killed at the end.
"use strict";

const assert = require("node:assert/strict");
const net = require("node:net");
const path = require("node:path");
const { chromium } = require("playwright-core");
const { DOCUMENTS, fill, MARKUP, QUEUE, TOKEN, TURNED } = require("./data.js");

const [host, executablePath, folder, otherBroker] = process.argv.slice(2);
const home = `http://${host}/`;
const TOPICS = Number(process.env.TOPICS ?? 120);
const GROUPS = Number(process.env.GROUPS_COUNT ?? 60);
const ARGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"];

/** What must not happen on any page. */
const problems = [];

/** A page on which the token was typed, and which is watched. */
async function open(browser, options) {
  const page = await browser.newPage(options);
  await page.addInitScript((token) => sessionStorage.setItem("token", token), TOKEN);
  watch(page);
  return page;
}

function watch(page) {
  page.on("console", (message) => {
    if (message.type() === "error") problems.push(`${page.url()}: ${message.text()}`);
  });
  page.on("pageerror", (error) => problems.push(`${page.url()}: ${error.stack}`));
  // Dialogs of the browser's own are only there if markup has run.
  page.on("dialog", (dialog) => {
    problems.push(`${page.url()}: a dialog: ${dialog.message()}`);
    dialog.dismiss();
  });
  page.on("request", (request) => {
    if (!request.url().startsWith(home) && !request.url().startsWith("blob:")) problems.push(`a request to ${request.url()}`);
  });
}

/** The browser notes each refusal in its console: one of this status was wanted. */
function expected(status) {
  const at = problems.findIndex((problem) => problem.includes(`the server responded with a status of ${status}`));
  assert.ok(at >= 0, `nothing was refused with ${status}`);
  problems.splice(at, 1);
}

const go = async (page, hash) => {
  await page.goto(`${home}#/${hash}`);
  await page.locator("h1").first().waitFor();
};
const text = (page, content) => page.getByText(content, { exact: true }).first().waitFor();
const button = (page, name) => page.getByRole("button", { name, exact: true }).first().click();
const dialog = (page) => page.locator("dialog");

const TESTS = {
  "the overview shows brokers and what they do": async (page) => {
    await go(page, "");
    await page.getByText("All partitions are online and fully replicated.").waitFor();
    await page.locator("svg.chart").nth(3).waitFor();
  },
  "topics are searched on the server, and paginated": async (page) => {
    await go(page, "topics");
    await page.getByRole("button", { name: "Next" }).click();
    await page.getByText(/^51–/).waitFor();
    await page.keyboard.press("/");
    await page.keyboard.type("load-7");
    await text(page, "load-7");
    await page.waitForURL(/search=load-7/);
    await page.reload();
    await text(page, "load-7");
  },
  "the topic list shows record counts and cleanup policies": async (page) => {
    for (const [topic, policy, records] of [["large", "delete", "1"], ["documents", "compact", "≤ 3"]]) {
      await go(page, `topics?search=${topic}`);
      const row = page.locator("tr", { hasText: topic });
      assert.equal(await row.locator('[data-name="Cleanup policy"]').innerText(), policy);
      assert.equal(await row.locator("[data-name=Records]").innerText(), records);
    }
  },
  "an opened JSON record is indented, and keeps its numbers, key order and duplicate keys": async (page) => {
    const opened = async (offset) => {
      await button(page, `Details of offset ${offset} in partition 0`);
      return page.locator(".record.open", { hasText: `0 : ${offset}` }).locator("pre.whole").nth(1).textContent();
    };
    await go(page, "topics/documents");
    assert.equal(await opened(0), '{\n  "b": 12345678901234567890,\n  "2": 1.0,\n  "1": [\n    1e3,\n    {}\n  ],\n  "b": "\\u00e9, \\"<b>\\": {"\n}');
    assert.deepEqual([await opened(1), await opened(2)], DOCUMENTS.slice(1));
    await page.getByLabel("Format").selectOption("Raw text");
    assert.equal(await opened(0), DOCUMENTS[0]);
  },
  "a phone collapses the filters, and counts the active ones": async (page) => {
    await go(page, "topics/letters?text=needle");
    const key = page.getByLabel("Key contains");
    await key.waitFor();
    assert.equal(await page.getByRole("button", { name: /^Filters/ }).count(), 0);
    await page.setViewportSize({ width: 390, height: 844 });
    await key.waitFor({ state: "hidden" });
    await button(page, "Filters (1)");
    await key.fill("order");
    await page.waitForURL(/key=order/);
    await page.screenshot({ path: path.join(folder, "filters-phone-light.png") });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
    await button(page, "Filters");
    await text(page, "Filters (2)");
    await key.waitFor({ state: "hidden" });
  },
  "a topic is created, changed and deleted": async (page) => {
    await go(page, "topics");
    await button(page, "Create topic");
    await dialog(page).getByRole("textbox", { name: "Name", exact: true }).fill("made-here");
    await page.getByLabel(/^Partitions/).fill("2");
    await page.getByLabel(/^Configs/).fill("retention.ms=1000\n");
    await dialog(page).getByRole("button", { name: "Create" }).click();
    await page.getByRole("heading", { name: "made-here" }).waitFor();
    await page.getByRole("link", { name: "Configs" }).click();
    await button(page, "Edit retention.ms");
    await page.getByLabel(/^Value/).fill("soon");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await page.getByText(/Not a number of type LONG/).waitFor();
    expected(409);
    await page.getByLabel(/^Value/).fill("86400000");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await text(page, "86400000");
    await page.getByRole("link", { name: "Partitions" }).click();
    await button(page, "Add partitions");
    await dialog(page).getByRole("button", { name: "Add" }).click();
    await page.locator("td a", { hasText: /^2$/ }).waitFor();
    await button(page, "Delete");
    await page.getByLabel("Type the topic name to confirm").fill("made-here");
    await dialog(page).getByRole("button", { name: "Delete permanently" }).click();
    await page.getByRole("heading", { name: "Topics" }).waitFor();
  },
  "records are read, opened, searched, followed and sent, and stay text": async (page) => {
    await go(page, "topics/letters?from=oldest");
    await page.getByText(MARKUP, { exact: true }).first().waitFor();
    assert.equal(await page.locator(".record img, .record script, .record b").count(), 0);
    await page.getByLabel("Key, value or headers contain").fill("needle");
    await page.locator(".record", { hasText: "needle" }).waitFor();
    await page.locator(".record").nth(1).waitFor({ state: "detached" });
    await page.locator(".record button").click();
    await page.locator(".record.open pre.whole").nth(1).waitFor();
    await page.getByLabel("Key, value or headers contain").fill("");
    await page.locator(".record").nth(3).waitFor();
    for (const form of ["hex", "json", "text"]) await page.getByLabel("Format").selectOption(form);
    await page.getByLabel("Start from").selectOption("oldest");
    await page.locator(".record").nth(3).waitFor();
    await button(page, "Follow");
    await page.getByRole("button", { name: "Stop following" }).waitFor();
    const sent = `sent meanwhile ${Date.now()}`;
    const answer = await page.request.post(`${home}v1/topics/letters/records`, { data: { value: sent }, headers: { Authorization: `Bearer ${TOKEN}` } });
    assert.equal(answer.status(), 201);
    await page.locator(".record", { hasText: sent }).waitFor();
    await button(page, "Stop following");
    await button(page, "Produce record");
    await page.getByLabel("Value", { exact: true }).fill("typed <i>here</i>");
    await dialog(page).getByRole("button", { name: "Produce" }).click();
    await page.locator(".record", { hasText: "typed <i>here</i>" }).waitFor();
  },
  "following includes a partition that is added meanwhile": async (page) => {
    const post = async (path, data) => {
      const response = await page.request.post(`${home}v1/${path}`, { data, headers: { Authorization: `Bearer ${TOKEN}` } });
      assert.ok(response.ok(), await response.text());
    };
    const topic = `growing-${Date.now()}`;
    await post("topics", { name: topic, partitions: 1 });
    await go(page, `topics/${topic}`);
    await page.getByText("No older records.").waitFor();
    await button(page, "Follow");
    await page.getByRole("button", { name: "Stop following" }).waitFor();
    await post(`topics/${topic}/partitions`, { count: 2 });
    await post(`topics/${topic}/records`, { value: "in the new partition", partition: 1 });
    await page.locator(".record", { hasText: "in the new partition" }).waitFor();
    await button(page, "Stop following");
  },
  "a record of 1 MiB is shown and saved": async (page) => {
    await go(page, "topics/large");
    await page.locator(".record button").first().click();
    await page.locator("pre.whole").nth(1).waitFor();
    const saved = page.waitForEvent("download");
    await page.getByRole("button", { name: /^Download 1\d\d\d KiB$/ }).click();
    assert.ok(await (await saved).path());
  },
  "a group's offsets are reset after a preview": async (page) => {
    await go(page, "groups?search=img");
    await page.locator("td a").first().click();
    await page.getByRole("heading", { name: MARKUP }).waitFor();
    await button(page, "Reset offsets");
    await dialog(page).getByRole("button", { name: "Preview" }).click();
    await dialog(page).getByRole("button", { name: /^Reset \d+ offsets?$/ }).click();
    await page.getByText("Offsets reset.").waitFor();
    await go(page, `groups?id=${encodeURIComponent(TURNED)}`);
    await page.locator("h1 .control").first().waitFor();
  },
  "a share group is paused, resumed, configured and reset, and links to its dead letters": async (page) => {
    await go(page, "groups?search=queue");
    assert.match(await page.locator("td[data-name=Lag]").innerText(), /^[1-9]/);
    await page.getByRole("link", { name: QUEUE }).click();
    for (const [action, state] of [["Pause", "Paused"], ["Resume", "Active"]]) {
      await button(page, action);
      await dialog(page).getByRole("button", { name: action }).click();
      await text(page, state);
      await dialog(page).waitFor({ state: "detached" });
    }
    await button(page, "Edit share.retry.backoff.ms");
    await page.getByLabel(/^Value/).fill("1234");
    await button(page, "Save");
    await text(page, "1234");
    await button(page, "Reset offsets");
    await button(page, "Preview");
    await button(page, "Reset 2 offsets");
    await page.locator('main td[data-name="Start offset"]', { hasText: /^0$/ }).nth(1).waitFor();
    assert.equal(await page.locator("main img").count(), 0);
    await page.getByRole("link", { name: "dlq.letters" }).click();
    await page.getByRole("heading", { name: "dlq.letters" }).waitFor();
  },

  "quorum, transactions, users and ACLs are shown": async (page) => {
    await go(page, "quorum");
    await text(page, "voter");
    await go(page, "mirrors");
    await page.getByText("This cluster has no mirrors.").waitFor();
    await go(page, "transactions");
    await page.getByText("No transactional IDs found.").waitFor();
    await button(page, "Find hanging transactions");
    await page.getByText("No hanging transactions.").waitFor();
    await go(page, "users");
    await button(page, "Add user or change password");
    await dialog(page).getByRole("textbox", { name: "Username", exact: true }).fill(MARKUP);
    await page.getByLabel("Password").fill("secret");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await page.getByRole("button", { name: `Delete user ${MARKUP}` }).click();
    await dialog(page).getByRole("button", { name: "Delete" }).click();
    await page.getByText("No users.").waitFor();
    await button(page, "Add ACL");
    await page.getByLabel(/^Principal/).fill("User:<b>alice</b>");
    await page.getByLabel(/^Resource name/).fill("letters");
    await dialog(page).getByRole("button", { name: "Add" }).click();
    await page.getByRole("button", { name: /^Delete ACL/ }).click();
    await dialog(page).getByRole("button", { name: "Delete" }).click();
    await page.getByText("No ACLs.").waitFor();
  },
  "quotas are set, changed and removed": async (page) => {
    await go(page, "users");
    await button(page, "Add quota");
    await dialog(page).getByLabel(/^Entity type/).selectOption("User and default client ID");
    await dialog(page).getByLabel("User", { exact: true }).fill(MARKUP);
    await page.getByLabel(/^Produce rate/).fill("1048576");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await text(page, "produce rate: 1.0 MiB/s");
    await page.getByRole("button", { name: /^Edit quotas/ }).click();
    await page.getByLabel(/^Produce rate/).fill("");
    await page.getByLabel(/^Request time/).fill("12.5");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await text(page, "request time: 12.5% of one core");
    assert.equal(await page.getByText("produce rate: 1.0 MiB/s").count(), 0);
    await page.getByRole("button", { name: /^Delete quotas/ }).click();
    await dialog(page).getByRole("button", { name: "Delete" }).click();
    await page.getByText("No quotas.").waitFor();
  },
  "a connection is found, and its client id stays text": async (page) => {
    const cluster = await (await fetch(`${home}v1/cluster`, { headers: { Authorization: `Bearer ${TOKEN}` } })).json();
    const id = Buffer.from(MARKUP);
    const socket = net.connect(cluster.brokers[0].port, cluster.brokers[0].host).unref();
    // ApiVersions v0: the length, API key, version, correlation id and client id.
    socket.write(Buffer.from([0, 0, 0, 10 + id.length, 0, 18, 0, 0, 0, 0, 0, 1, 0, id.length, ...id]));
    await new Promise((resolve) => socket.once("data", resolve));
    await go(page, "connections?search=ONERROR");
    await text(page, MARKUP);
    await text(page, `${socket.localAddress}:${socket.localPort}`);
    await page.getByLabel("Topic").fill("letters");
    await text(page, "No connections found.");
  },
  "a client metrics subscription is added, changed and deleted": async (page) => {
    await go(page, "clients");
    await button(page, "Add subscription");
    await dialog(page).getByLabel("Name").fill(MARKUP);
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await page.getByRole("button", { name: /^Edit subscription/ }).click();
    await dialog(page).getByLabel(/^Push interval/).fill("30000");
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await text(page, "30 s");
    await page.getByRole("button", { name: /^Delete subscription/ }).click();
    await dialog(page).getByRole("button", { name: "Delete" }).click();
    await page.getByText("No subscriptions").waitFor();
  },
  "a znode is created, shown as text, and deleted": async (page) => {
    const name = MARKUP.replaceAll("/", "");
    await go(page, "znodes");
    await button(page, "Create znode");
    await dialog(page).getByLabel(/^Name/).fill(name);
    await dialog(page).getByLabel("Data").fill(MARKUP);
    await dialog(page).getByRole("button", { name: "Save" }).click();
    await page.getByRole("link", { name }).click();
    await text(page, MARKUP);
    await button(page, "Delete");
    await dialog(page).getByRole("button", { name: "Delete" }).click();
    await page.getByRole("link", { name: "zookeeper" }).waitFor();
    assert.equal(await page.getByRole("link", { name }).count(), 0);
  },
  "navigation works after an unknown page or topic": async (page) => {
    await go(page, "nothing");
    await page.goto(`${home}#/topics/none/partitions`);
    await page.getByText("topic 'none' does not exist").waitFor();
    expected(404);
    await page.getByRole("link", { name: "Topics" }).first().click();
    await text(page, "large");
  },
};

const PAGES = {
  overview: "", topics: "topics", records: "topics/letters", open: "topics/documents?from=oldest", partitions: "topics/letters/partitions", configs: "topics/letters/configs",
  queue: `groups?id=${encodeURIComponent(QUEUE)}`,
  groups: "groups", group: `groups?id=${encodeURIComponent(MARKUP)}`, transactions: "transactions", connections: "connections",
  clients: "clients", mirrors: "mirrors", quorum: "quorum", users: "users", znodes: "znodes",
};

/** No page is wider than its window. */
async function pictures(browser, into) {
  for (const [device, width, height] of [["phone", 390, 844], ["desk", 1440, 900]]) {
    for (const colorScheme of ["light", "dark"]) {
      const page = await open(browser, { viewport: { width, height }, colorScheme });
      for (const [name, hash] of Object.entries(PAGES)) {
        await go(page, hash);
        await page.waitForLoadState("networkidle");
        if (name === "open") await page.locator(".record button").first().click().then(() => page.locator(".record.open").waitFor());
        await page.screenshot({ path: path.join(into, `${name}-${device}-${colorScheme}.png`) });
        const wide = await page.evaluate(() => document.documentElement.scrollWidth);
        if (wide > width) problems.push(`${name} is ${wide} pixels wide on a ${device} of ${width}`);
      }
      await page.close();
    }
  }
}

async function main() {
  await fill(home, TOPICS, GROUPS);
  const browser = await chromium.launch({ executablePath, args: ARGS });
  let [passed, failed] = [0, 0];
  const run = async (title, act) => {
    problems.length = 0;
    try {
      await act();
      assert.deepEqual(problems, []);
      passed += 1;
      console.log(`ok      ${title}`);
    } catch (error) {
      failed += 1;
      console.log(`FAILED  ${title}\n${error.stack}\n${problems.join("\n")}`);
    }
  };
  for (const [title, test] of Object.entries(TESTS)) {
    const page = await open(browser, { viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(20000);
    await run(title, () => test(page));
    await page.close();
  }
  await run("every page fits a phone and a desktop, light and dark", () => pictures(browser, folder));
  if (otherBroker) {
    await run("every page works while a broker is down, and the overview reports it", async () => {
      process.kill(Number(otherBroker), "SIGKILL");
      const page = await open(browser, {});
      await go(page, "");
      await text(page, "broker 3 down");
      await text(page, "2 of 3");
      await page.close();
      await pictures(browser, path.join(folder, "down"));
    });
  }
  await browser.close();
  console.log(`${passed} passed, ${failed} failed`);
  process.exitCode = failed ? 1 : 0;
}

main().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
