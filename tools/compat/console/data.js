// What the console is to show: much of it, and as bad as users can make it.
"use strict";

/** Runs if it ever becomes markup. */
const MARKUP = '<img src=x onerror=alert(1)><b>"&amp;\'</b>';
/** Turns what follows around, if it is let. */
const TURNED = "pay \u202Eroolf\u202C\u0007 ../..\u200B%2F?#";
/** A share group. */
const QUEUE = `queue ${MARKUP}`;
/** What the console asks for, if it does. */
const TOKEN = process.env.ADMIN_TOKEN ?? "";
/** JSON that parsing would change, text that only looks like JSON, and JSON that is too deep to indent. */
const DOCUMENTS = ['{"b":12345678901234567890,"2":1.0,"1":[1e3,{}],"b":"\\u00e9, \\"<b>\\": {"}', '{"a":1,', "[".repeat(4000) + "]".repeat(4000)];
const AT_ONCE = 16;

async function send(url, data) {
  const answer = await fetch(url, { method: "POST", headers: { "Content-Type": "application/json", Authorization: `Bearer ${TOKEN}` }, body: JSON.stringify(data) });
  const body = await answer.json();
  // It may be there already.
  if (!answer.ok && answer.status !== 409) throw new Error(`${url}: ${answer.status} ${JSON.stringify(body)}`);
  return body;
}

/** Some at once, and again while the broker is not ready for them. */
async function each(count, act) {
  let next = 0;
  const work = async () => {
    while (next < count) {
      const mine = next++;
      for (let attempt = 0; ; attempt++) {
        try {
          await act(mine);
          break;
        } catch (error) {
          if (attempt === 100) throw error;
          await new Promise((done) => setTimeout(done, 100));
        }
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
}

/** Topics, groups and records, by the interface that the page itself has. */
async function fill(home, topics, groups) {
  const topic = (name, partitions) => send(`${home}v1/topics`, { name, partitions });
  await each(topics, (n) => topic(`load-${n}`, 1));
  await topic("letters", 3);
  await topic("large", 1);
  await send(`${home}v1/topics`, { name: "documents", partitions: 1, configs: { "cleanup.policy": "compact" } });
  for (const value of DOCUMENTS) await send(`${home}v1/topics/documents/records`, { key: "k", value });
  await topic(`${"very-long.name_".repeat(16)}end`, 1);
  const records = [
    { key: MARKUP, value: MARKUP, headers: [{ name: MARKUP, value: MARKUP }, { name: "none", value: null }] },
    { key: TURNED, value: `first line\n\tsecond ${TURNED}` },
    { key: { base64: "//4AAQI=" }, value: { base64: "3q2+7w==" } },
    { key: "json", value: '{"id":12345678901234567890,"html":"<script>alert(1)</script>","list":[1,2,{"a":null}],"empty":{}}' },
    { key: "deleted", value: null },
    { value: "a needle in the hay" },
    { key: "", value: "" },
    { key: "long", value: "word ".repeat(2000) },
    { key: "one-word", value: "x".repeat(3000) },
  ];
  for (let n = 0; n < 60; n++) records.push({ key: `order-${n}`, value: JSON.stringify({ order: n, customer: `c${n % 7}`, total: n * 1.5 }) });
  for (const record of records) await send(`${home}v1/topics/letters/records`, record);
  await send(`${home}v1/topics/large/records`, { key: "1 MiB", value: "0123456789abcdef".repeat(65536).slice(0, 1048000) });
  const offsets = [{ topic: "letters", partition: 0, offset: 3 }, { topic: "letters", partition: 1, offset: 1 }];
  const names = [MARKUP, TURNED, ...Array.from({ length: groups }, (_, n) => `group-${n}`)];
  await each(names.length, (n) => send(`${home}v1/group/offsets?id=${encodeURIComponent(names[n])}`, { offsets }));
  await topic("dlq.letters", 1);
  await each(1, () => send(`${home}v1/group/offsets?type=share&id=${encodeURIComponent(QUEUE)}`, { offsets }));
  await send(`${home}v1/group/configs?id=${encodeURIComponent(QUEUE)}`, { "errors.deadletterqueue.topic.name": "dlq.letters" });
}

module.exports = { DOCUMENTS, fill, MARKUP, QUEUE, TOKEN, TURNED };
