// The view Overview, and the whole page during outages, on three members. The checks run in this order.
const assert = require("node:assert/strict");
const http = require("node:http");

const HEALTHY = "3 of 3 voters healthy, 1 may fail";

exports.anotherOriginGetsNothing = async ({ browser, link, token }) => {
  const server = http.createServer((_, response) => response.end("<!doctype html>"));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${server.address().port}/`);
  const read = ([url, token]) => fetch(url, { headers: { authorization: `Bearer ${token}` } }).then(() => "read", () => "refused");
  assert.equal(await page.evaluate(read, [`${link.origin}/api/keys`, token]), "refused");
  await page.close();
  server.close();
};

const hasNoError = () => [...document.querySelectorAll(".status, .error")].every((node) => !node.checkVisibility());

exports.theErrorOfAWrongTokenGoesWithTheRightOne = async ({ page, link, open, sees }) => {
  await page.goto(`${link.origin}/#wrong&view=keys`);
  await sees("#folder-status", "The token is missing or wrong");
  await sees("#verdict", "No access");
  await open({ view: "keys" });
  await sees("#entries", "/");
  await page.waitForFunction(hasNoError);
};

exports.theLoadNamesAWriterInFullAndWithoutTheConsole = async ({ page, open, sees, click }) => {
  await open();
  await sees("#verdict", HEALTHY);
  await page.locator(".edge.up").nth(2).waitFor({ state: "attached" });
  await page.locator(".round-trip").nth(2).waitFor();
  await page.locator("#plots figure").first().waitFor();
  assert.equal(await page.locator("#plots figure").count(), 8);
  assert.equal(await page.locator("#treemap a").first().textContent(), "/app/big/120 kB");
  await click("#load-choices", "bytes");
  const cells = page.locator("#load [data-key=Writes] td");
  await sees("#load-choices [aria-current=true]", "5 minutes");
  assert.match(await cells.first().textContent(), /Put \/app\/big\/$/);
  assert.match(await cells.nth(3).textContent(), /^12\d kB$/);
  assert.ok(await cells.first().evaluate((cell) => cell.scrollWidth <= cell.clientWidth && cell.querySelector("a").getBoundingClientRect().right <= innerWidth));
  assert.doesNotMatch((await page.locator("#load table:not([data-key^=Monitoring])").allTextContents()).join(), /Status|MemberList/);

  // `fill` has written more than a period of ten seconds ago, sooner or later.
  await click("#load-choices", "10 s");
  await page.locator("#load [data-key=Writes]").waitFor({ state: "detached" });
  await page.goBack();
  await cells.first().getByRole("link").click();
  await sees("#summary", "120 keys");
};

exports.tabPassesEveryLinkWhileTheTablesChange = async ({ page, open, sees, store }) => {
  await open();
  await sees("#load", "Writes");
  const focused = () => page.evaluateHandle(() => document.activeElement);
  for (const selector of ["#range a", "#treemap a", "#space a", "#load [data-key=Writes] a"]) {
    for (let presses = 0; !(await page.evaluate((wanted) => document.activeElement.matches(wanted), selector)); presses++) {
      assert.ok(presses < 100, `Tab does not reach ${selector}`);
      await page.keyboard.press("Tab");
    }
    const element = await focused();
    // The new writer overtakes the row that has the focus.
    const prefix = `/tab${selector.length}/`;
    for (let number = 0; number < (selector.startsWith("#load") ? 130 : 20); number++) await store.put(`${prefix}k`, "v");
    await sees(selector.startsWith("#load") ? "#load [data-key=Writes] tr:nth-child(2)" : "#load", prefix);
    assert.ok(await element.evaluate((node) => node === document.activeElement), selector);
  }
};

exports.aConnectionThatHangsShowsNothingAsCurrent = async ({ page, link, open, sees, click, store }) => {
  await open();
  await sees("#verdict", HEALTHY);
  await sees("#space-note", " s ago");
  link.isStalled = true;
  await sees("#verdict", "Not connected; this page is from", 10_000);
  assert.equal(await page.textContent("#members"), "");
  for (const id of ["#plots-status", "#usage-status"]) await sees(id, "Not current: this is from");
  link.isStalled = false;
  await sees("#verdict", HEALTHY);
  await page.waitForFunction(hasNoError);

  await open({ view: "keys", prefix: "/app/hot/" });
  await click("#entries", "k");
  await sees("#state .latest", "Current value");
  link.isStalled = true;
  await store.put("/app/hot/k", "newer");
  await page.locator("#state .latest").waitFor({ state: "hidden", timeout: 10_000 });
  for (const id of ["value", "folder", "deleted", "changes"]) await sees(`#${id}-status`, "Not current: this is from");
  link.isStalled = false;
  await sees("#text", "newer");
  await page.waitForFunction(hasNoError);
};

exports.thePictureFollowsAKill = async ({ page, open, sees, order }) => {
  await open();
  await sees("#verdict", HEALTHY);
  const name = await order("kill leader");
  await sees(".node.down", name, 3000);
  await sees("#verdict", "2 of 3 voters healthy, none may fail");
  await page.locator(".edge.down").nth(1).waitFor({ state: "attached" });
  await page.locator(".node.leader.up").waitFor();
  await sees("#members .health", "Down");
  await sees("#members .reason", /^without m\d there is no quorum$/);
  await sees("#events", "no process listens there");
  await order("start all");
  await sees("#verdict", HEALTHY);
  await sees("#events", "resolved: the loss of another voter");
  assert.doesNotMatch(await page.textContent("#events"), new RegExp(`no_margin|${name}: (resolved: )?(member |voter )?${name}\\b`));
};

exports.aMemberThatContinuesGetsNoOtherCause = async ({ page, open, sees, order }) => {
  await open();
  await sees("#verdict", HEALTHY);
  await order("pause leader");
  await sees("#members .health", "Frozen");
  // The keys come from another member.
  await open({ view: "keys", key: "/app/hot/k" });
  await sees("#state .latest", "Current value");
  await open();
  await order("continue all");
  await sees("#verdict", HEALTHY);
  await sees("#events", /resolved: .*Frozen/);
};

exports.keysWithoutAQuorumAreMarkedAndErrorsGoWithTheOutage = async ({ page, open, sees, order }) => {
  await open({ view: "keys", prefix: "/app/hot/", key: "/app/hot/k" });
  await sees("#state", "Current value");
  await order("kill two");
  await sees("#state", "Last value that this member has");
  await sees("#folder-status", "May be out of date");
  await order("kill all");
  await sees("#verdict", "No member answers");
  await sees("#folder-status", /Not current.*refused/i);
  await order("start all");
  await sees("#state .latest", "Current value");
  await page.waitForFunction(hasNoError);
};
