// The view Keys, on one member of Quorate or etcd. The checks run in this order.
const assert = require("node:assert/strict");
const { exec } = require("node:child_process");
const { promisify } = require("node:util");

// Runs a command of the page as a user would, and confirms it.
const runs = (command) => promisify(exec)(`${command} --yes`);

const keys = (prefix, count) => Array.from({ length: count }, (_, number) => `${prefix}${String(number).padStart(5, "0")}`);
const changedLines = (page) => page.locator("#difference :is(.removed, .added)").allTextContents();

async function list(page, prefix) {
  await page.fill("#prefix", prefix);
  await page.press("#prefix", "Enter");
}

exports.keysAndValuesStayText = async ({ page, open, sees, click, store }) => {
  await open({ view: "keys" });
  for (const name of ["/", "odd/", String.raw`\x1b[2J"\xff/`, "<img src=x onerror=alert(1)>"]) await click("#entries", name);
  assert.equal(await page.textContent("#text"), String.raw`<script>alert(1)</script>\x1b[2J\xff`);
  await store.put("/quote/it's $(x)\n\0\\x41", "v");
  const revision = await store.del("/quote/it's $(x)\n\0\\x41");
  await open({ view: "keys", key: String.raw`/quote/it's $(x)\x0a\x00\x5cx41` });
  await sees("#value .undo", `--revision=${revision - 1}`);
  await runs(await page.textContent("#value code"));
  await sees("#state", "Current value");
  assert.equal(await page.locator("main img, main script").count(), 0);
};

exports.aSecretIsHiddenInEveryRevisionAndNoAddressShowsIt = async ({ page, open, sees, store }) => {
  const key = "/registry/secrets/ns/db";
  await store.del(key);
  await open({ view: "keys", key });
  await sees("#facts", "Secret db");
  assert.doesNotMatch(await page.content(), /hunter2/);
  await page.getByRole("button", { name: "Show this Secret" }).click();
  await sees("#text", '2: "hunter2"');
  await page.reload();
  await sees("#value button", "Show this Secret");
  assert.doesNotMatch(await page.content(), /hunter2/);
};

exports.keysThatWereDeletedEarlierHaveTheirLastValuesAndACommand = async ({ page, open, sees, click, store }) => {
  await store.putAll(keys("/gone/job-", 120));
  const deletion = await store.del("/gone/", "/gone0");
  await open({ view: "keys", prefix: "/gone/" });
  await sees("#summary", "No key has this prefix.");
  await page.locator("#deleted summary", { hasText: `120 keys that begin with /gone/job-00 at revision ${deletion}` }).click();
  assert.match(await page.textContent("#deleted code"), new RegExp(`^quorate-backup undo --endpoints=\\S+ --prefix=/gone/job-00 --revision=${deletion - 1} --until=${deletion}$`));
  await click("#deleted", "/gone/job-00007");
  await sees("#state", `Deleted at revision ${deletion}`);
  assert.equal(await page.textContent("#text"), "value of /gone/job-00007");
  assert.match(await page.textContent("#value code"), new RegExp(` --name=/gone/job-00007 --revision=${deletion - 1}$`));

  await click("#deleted", `List all at revision ${deletion - 1}`);
  await sees("#summary", `The past: revision ${deletion - 1}. 120 keys.`);
  assert.equal(await page.locator("#entries > div", { hasText: "deleted since" }).count(), 120);
  await click("#entries", "job-00119");
  await sees("#text", "value of /gone/job-00119");
  await runs(await page.textContent("#deleted code"));
  await sees("#state", "Current value");
  await click("#summary", "Show the present");
  await sees("#summary", /^120 keys/);
};

exports.aDeletedNamespaceHasACommandForAllItsObjects = async ({ page, open, sees, store }) => {
  const pods = keys("/registry/pods/shop/web-", 12);
  await store.putAll([...pods, "/registry/namespaces/shop"]);
  for (const key of pods) {
    await store.del(key);
    await store.put("/registry/leases/other", "");
  }
  await store.del("/registry/namespaces/shop");
  await open({ view: "keys", prefix: "/registry/" });
  await sees("#deleted summary", "12 deletions of keys that begin with /registry/pods/shop/web-000 at revisions");
  const command = await page.locator("#deleted code", { hasText: "--namespace=shop" }).textContent();
  assert.match((await promisify(exec)(command)).stdout, /--namespace=shop --revision/);
};

exports.everyPlaceSurvivesAReloadAndBack = async ({ page, open, sees, click }) => {
  await open();
  await click("#views", "Keys");
  for (const name of ["/", "app/", "hot/", "k"]) await click("#entries", name);
  await sees("#text", '"n": 39');
  await click("#value", "Older revisions");
  await page.locator("#history > div", { hasText: "created" }).getByRole("link").click();
  await sees("#text", '"n": 10');
  await click("#value", "text");
  await sees("#text", '{"a":1,"n":10}');
  await page.reload();
  await sees("#text", '{"a":1,"n":10}');
  await page.waitForFunction(() => document.getElementById("state").getBoundingClientRect().top < innerHeight);
  assert.equal(await page.inputValue("#prefix"), "/app/hot/");
  for (const [selector, text] of [["#text", '"n": 10'], ["#text", '"n": 39'], ["#value", "Older revisions"], ["#value", "Select a key."], ["#entries", "big/"]]) {
    await page.goBack();
    await sees(selector, text);
  }
  assert.equal(await page.inputValue("#prefix"), "/app/");
};

exports.aDifferenceHasEveryChangeAndAnOldValueIsWhole = async ({ page, open, sees, click, store }) => {
  const conditions = (a, b) => JSON.stringify([{ type: "A", status: a }, { type: "B", status: b }]);
  await store.put("/diff/swap", conditions("True", "False"));
  await store.put("/diff/swap", conditions("False", "True"));
  await open({ view: "keys", key: "/diff/swap" });
  await sees("#difference", "Difference from revision");
  const line = (sign, status) => `${sign}     "status": "${status}"`;
  assert.deepEqual(await changedLines(page), [line("-", "True"), line("+", "False"), line("-", "False"), line("+", "True")]);

  const start = "x".repeat(100_000);
  const first = await store.put("/diff/long", `${start} one`);
  await store.put("/diff/long", `${start} two`);
  const third = await store.put("/diff/long", `${start} three`);
  await open({ view: "keys", key: "/diff/long" });
  await sees("#difference", `to ${third}`);
  assert.deepEqual(await page.locator("#difference mark").allTextContents(), ["two", "three"]);
  await click("#history", `revision ${first}`);
  await sees("#state", "Old value");
  await click("#value", "Show the whole value");
  await page.waitForFunction((whole) => document.getElementById("text").textContent === whole, `${start} one`);
  assert.match(await page.textContent("#value code"), new RegExp(` --name=/diff/long --revision=${first} --overwritten$`));
  await click("#value", "to the current value");
  await sees("#difference", `from revision ${first} to ${third}`);
  assert.deepEqual(await page.locator("#difference mark").allTextContents(), ["one", "three"]);
  await runs(await page.textContent("#value code"));
  await sees("#difference", "The two values are equal.");
};

exports.aCommandLeavesAKeyThatWasDeletedLater = async ({ page, open, store }) => {
  await store.putAll(["/two/a", "/two/b", "/two/later"]);
  await store.del("/two/a", "/two/c");
  await store.del("/two/later");
  await open({ view: "keys", prefix: "/two/" });
  const command = await page.locator("#deleted code", { hasText: "--prefix" }).textContent();
  assert.match((await runs(command)).stdout, /Done: 2 keys written/);
};

exports.aHistoryContinuesBeforeADeletion = async ({ page, open, sees, click, store }) => {
  const first = await store.put("/again", "one");
  await store.put("/again", "two");
  await store.del("/again");
  await store.put("/again", "three");
  await open({ view: "keys", key: "/again" });
  await sees("#value", "The whole history was searched.");
  assert.deepEqual(await page.locator("#history .note").allTextContents(), ["created, latest", "deleted", "version 2", "created"]);
  await click("#history", `revision ${first}`);
  await sees("#text", "one");
};

exports.theSelectedKeyTheListAndALeaseFollowTheStore = async ({ page, open, sees, click, store }) => {
  await store.putAll(keys("/live/", 120));
  await open({ view: "keys", prefix: "/live/" });
  await click("#entries", "00000");
  await sees("#state", "Current value");
  await sees("#changes", "None since");
  const deletion = await store.del("/live/", "/live0");
  await sees("#state", `Deleted at revision ${deletion}`);
  await sees("#summary", "No key has this prefix.");
  await sees("#changes-note", "only the latest 50");
  await sees("#deleted", "120 keys that begin with /live/");

  await list(page, "/app/");
  await sees("#entries", "big/");
  await store.call("lease/grant", { ID: 7, TTL: 600 });
  await store.put("/live/00000", "back", 7);
  await sees("#text", "back");
  const seconds = Number((await page.textContent("#facts")).match(/lease 7, (\d+) s left/)[1]);
  await page.waitForFunction((before) => document.getElementById("facts").textContent.match(/(\d+) s left/)?.[1] < before, seconds);
};

exports.updatesKeepTheFocusTheScrollPositionAndTheOpenRevision = async ({ page, open, sees, click, store }) => {
  const write = (number) => store.put("/busy/k", `${"a line\n".repeat(200)}write ${number}`);
  await store.putAll(keys("/busy/", 60));
  await store.del("/busy/00001", "/busy/00003");
  const first = await write(0);
  await open({ view: "keys", prefix: "/busy/", key: "/busy/k" });
  await sees("#text", "write 0");
  await page.click("#deleted summary");
  await page.locator("#entries a", { hasText: "00030" }).focus();
  const positions = () => page.evaluate(() => [document.activeElement.textContent, document.getElementById("text").scrollTop, document.querySelectorAll("details[open]").length]);
  await page.evaluate(() => (document.getElementById("text").scrollTop = 500));
  await write(1);
  await store.del("/busy/00020");
  await sees("#text", "write 1");
  await sees("#summary", "58 keys");
  await sees("#deleted", "/busy/00020");
  assert.deepEqual(await positions(), ["00030", 500, 1]);

  await click("#history", `revision ${first}`);
  await sees("#text", "write 0");
  await page.evaluate(() => (document.getElementById("text").scrollTop = 300));
  await sees("#history", `revision ${await write(2)}`);
  assert.deepEqual(await positions(), [`revision ${first}`, 300, 1]);
  await sees("#text", "write 0");
};

exports.aLargeFolderHasACountAndCanBeEnteredAnywhere = async ({ page, open, sees, click, store }) => {
  await store.putAll(keys("/many/", 20_000));
  await open({ view: "keys", prefix: "/many/" });
  await sees("#summary", /^Keys 1 to \d+ of 20,000/);
  await click("#pages", "Next page");
  await sees("#summary", /^Keys \d\d+ to /);
  await page.fill("#from", "1999");
  await page.press("#from", "Enter");
  await sees("#summary", "Keys 19,991 to 20,000 of 20,000");
};

exports.keysThatDifferInSpacesLookDifferent = async ({ page, open, sees, store }) => {
  await store.putAll(["a b", "a  b", "a b ", "a\u00a0b"].map((name) => `/spaces/${name}`));
  await open({ view: "keys", prefix: "/spaces/" });
  await sees("#summary", "4 keys");
  const pictures = new Set();
  for (const row of await page.locator("#entries a").all()) pictures.add((await row.screenshot()).toString("base64"));
  assert.equal(pictures.size, 4);
  assert.equal(await page.locator("#entries .space").count(), 5);
};

exports.aCompactionIsNamedWhereverItEndsThePast = async ({ page, open, sees, click, store }) => {
  const old = await store.put("/kept", "old");
  await store.put("/kept", "compacted");
  await store.put("/lost", "v");
  await store.del("/lost");
  await open({ view: "keys", prefix: "/lost" });
  await sees("#deleted", "Select the key for its last value.");
  const revision = await store.put("/other", "");
  await store.call("kv/compaction", { revision });
  await sees("#deleted", "The last values are compacted");
  await store.put("/kept", "new");
  await open({ view: "keys", prefix: "/kept", key: "/kept", depth: 100_000 });
  await sees("#deleted", `The history before revision ${revision} is compacted`);
  await sees("#value", "Older revisions are compacted.");
  await click("#history", `revision ${old + 1}`);
  await sees("#text", "compacted");
  await open({ view: "keys", key: "/kept", revision: old, at: old });
  await sees("#value", `Revision ${old} is compacted`);
  await sees("#folder-status", `Revision ${old} is compacted`);
  assert.equal(await page.textContent("#entries"), "");
};
