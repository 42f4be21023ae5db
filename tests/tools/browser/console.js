// Checks the console's page: node console.js CHROMIUM ADDRESS MEMBER_URL SUITE WIDTH
// tests/e2e/tests/e2e/applications/console.rs starts it, after `fill` of tests/e2e/tests/e2e/usage.rs.
const assert = require("node:assert/strict");
const net = require("node:net");
const readline = require("node:readline");
const { chromium } = require("playwright-core");

const [executablePath, address, member, suite, width] = process.argv.slice(2);
const [direct, token] = address.split("/#");

// Forwards to the console, as `ssh -L` does. While it is stalled, connections stay open and lose all data.
async function tunnel() {
  const state = { isStalled: false };
  const server = net.createServer((browser) => {
    const upstream = net.connect(new URL(direct).port, "127.0.0.1");
    for (const [from, to] of [[browser, upstream], [upstream, browser]]) {
      from.on("data", (data) => state.isStalled || to.write(data));
      from.on("error", () => {}).on("close", () => state.isStalled || to.end());
    }
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  return Object.assign(state, { origin: `http://127.0.0.1:${server.address().port}` });
}

// The Rust test executes each line of the output, such as "kill leader", and replies with a line.
const replies = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
async function order(line) {
  console.log(line);
  return (await replies.next()).value;
}

// A call of the member's JSON gateway; returns the revision after it.
async function call(path, request) {
  const encode = (_, value) => (value?.type === "Buffer" ? Buffer.from(value.data).toString("base64") : value);
  const response = await fetch(`${member}/v3/${path}`, { method: "POST", body: JSON.stringify(request, encode) });
  const body = await response.json();
  assert.ok(response.ok, JSON.stringify(body));
  return Number(body.header.revision);
}
const pair = (key, value) => ({ key: Buffer.from(key), value: Buffer.from(value) });
const store = {
  call,
  put: (key, value, lease) => call("kv/put", { ...pair(key, value), lease }),
  del: (key, end = "") => call("kv/deleterange", { key: Buffer.from(key), range_end: Buffer.from(end) }),
  async putAll(keys) {
    for (let at = 0; at < keys.length; at += 125) {
      await call("kv/txn", { success: keys.slice(at, at + 125).map((key) => ({ request_put: pair(key, `value of ${key}`) })) });
    }
  },
};

async function main() {
  const browser = await chromium.launch({ executablePath, args: ["--disable-quic"] });
  const link = await tunnel();
  for (const [name, check] of Object.entries(require(`./${suite}.js`))) {
    const page = await browser.newPage({ viewport: { width: Number(width), height: 800 } });
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("dialog", (dialog) => problems.push(`a dialog: ${dialog.message()}`));
    page.on("console", (message) => message.text().includes("Content Security") && problems.push(message.text()));
    page.on("request", (request) => request.url().startsWith(`${link.origin}/`) || problems.push(request.url()));
    const began = Date.now();
    try {
      await check({
        browser, page, link, token, store, order,
        open: (place) => page.goto(`${link.origin}/#${token}${place ? `&${new URLSearchParams(place)}` : ""}`),
        sees: (selector, hasText, timeout) => page.locator(selector, { hasText }).first().waitFor({ timeout }),
        click: (selector, name) => page.locator(selector).getByRole("link", { name, exact: true }).click(),
      });
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page is too wide");
      assert.deepEqual(problems, []);
    } catch (error) {
      console.error(`${name} has failed at ${page.url()}`, problems, (await page.innerText("body")).slice(0, 4000));
      throw error;
    }
    console.error(`${name}: ${Date.now() - began} ms`);
    await page.close();
  }
  await browser.close();
}

main().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
