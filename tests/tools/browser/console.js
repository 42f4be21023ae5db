// Checks the console's page: node console.js CHROMIUM ADDRESS PID_OF_THE_LEADER
// The keys are those of `fill` in tests/e2e/tests/e2e/usage.rs.
const assert = require("node:assert/strict");
const http = require("node:http");
const { chromium } = require("playwright-core");

const [executablePath, address, pid] = process.argv.slice(2);
const [origin, token] = address.split("/#");

async function keysStayText(page) {
  const open = (name) => page.locator("#entries").getByRole("button", { name, exact: true }).click();
  const list = async (prefix) => {
    await page.fill("#prefix", prefix);
    await page.press("#prefix", "Enter");
  };
  for (const name of ["/", "odd/", String.raw`\x1b[2J"\xff/`, "<img src=x onerror=alert(1)>"]) await open(name);
  assert.equal(await page.locator("#value pre").textContent(), String.raw`<script>alert(1)</script>\x1b[2J\xff`);
  assert.equal(await page.locator("main img, main script").count(), 0);

  await list("/registry/secrets/ns/");
  await open("db");
  await page.locator("#value", { hasText: "Secret db" }).waitFor();
  assert.doesNotMatch(await page.content(), /hunter2/);
  await page.getByRole("button", { name: "Show this Secret" }).click();
  await page.locator("#value pre", { hasText: '2: "hunter2"' }).waitFor();

  await list("/app/hot/");
  await open("k");
  assert.deepEqual(await page.locator("details[open] pre").textContent(), '-   "n": 38+   "n": 39');
}

async function aConnectionThatHangsShowsNoHealth(page) {
  // A request that is neither continued nor answered hangs.
  await page.route("**/api/**", () => {});
  await page.locator("#verdict", { hasText: "Not connected; this page is from" }).waitFor({ timeout: 10_000 });
  assert.equal(await page.locator("#members").textContent(), "");
  await page.unroute("**/api/**");
  await page.locator("#verdict", { hasText: "3 of 3 voters healthy" }).waitFor();
}

async function anotherOriginGetsNothing(browser) {
  const server = http.createServer((_, response) => response.end("<!doctype html>"));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${server.address().port}/`);
  const read = ([url, token]) => fetch(url, { headers: { authorization: `Bearer ${token}` } }).then(() => "read", () => "refused");
  assert.equal(await page.evaluate(read, [`${origin}/api/keys`, token]), "refused");
  await page.goto(`${origin}/#wrong`);
  await page.locator("#cluster-error", { hasText: "the token is missing or wrong" }).waitFor();
  await page.close();
  server.close();
}

async function main() {
  const browser = await chromium.launch({ executablePath, args: ["--disable-quic"] });
  await anotherOriginGetsNothing(browser);
  const page = await browser.newPage({ viewport: { width: 400, height: 800 } });
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("dialog", (dialog) => problems.push(`a dialog: ${dialog.message()}`));
  page.on("console", (message) => message.text().includes("Content Security") && problems.push(message.text()));
  page.on("request", (request) => request.url().startsWith(`${origin}/`) || problems.push(request.url()));
  await page.goto(address);
  await page.locator("#verdict", { hasText: "3 of 3 voters healthy, 1 may fail" }).waitFor();
  await page.locator(".edge.up").nth(2).waitFor({ state: "attached" });
  assert.match(await page.locator("#treemap button").first().textContent(), /^\/app\/big\/120 kB$/);
  await keysStayText(page);
  await page.locator("#order").getByRole("button", { name: "bytes" }).click();
  assert.match(await page.locator("#load td").first().textContent(), /Put \/app\/big\/$/);
  await page.locator(".round-trip").nth(2).waitFor();
  assert.equal(await page.locator("#plots figure").count(), 8);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page is too wide");
  await aConnectionThatHangsShowsNoHealth(page);

  const name = await page.locator(".node.leader title").textContent();
  process.kill(Number(pid), "SIGKILL");
  const killed = Date.now();
  await page.locator(".node.down", { hasText: name }).waitFor({ timeout: 3000 });
  console.error(`the picture has followed the kill after ${Date.now() - killed} ms`);
  await page.locator("#verdict", { hasText: "2 of 3 voters healthy, none may fail" }).waitFor();
  await page.locator(".edge.down").nth(1).waitFor({ state: "attached" });
  await page.locator(".node.leader.up").waitFor();
  await page.locator("#members .health", { hasText: "Down" }).waitFor();
  await page.locator("#events", { hasText: "no process listens there" }).waitFor();
  assert.deepEqual(problems, []);
  await browser.close();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
