// Starts the parts of the page, and shows the view that the address names.
import "./cluster.js";
import "./folder.js";
import "./key.js";
import "./past.js";
import "./usage.js";
import { byId, show } from "./dom.js";
import { choices, place } from "./place.js";
import { update } from "./poll.js";

function follow() {
  const { view, key, prefix } = place();
  const isKeys = view === "keys";
  byId("overview").hidden = isKeys;
  byId("browser").hidden = !isKeys;
  show("views", choices("view", { Overview: "", Keys: "keys" }));
  // The title names the entries of the browser's history.
  document.title = [isKeys && (key || prefix || "Keys"), "Quorate console"].filter(Boolean).join(" · ");
  update();
}

addEventListener("hashchange", follow);
follow();

// A link to the other view starts at its top; Back restores the position.
addEventListener("click", ({ target }) => {
  const leadsToKeys = target.closest("a")?.hash.includes("&view=keys");
  if (leadsToKeys === byId("browser").hidden) addEventListener("hashchange", () => scrollTo(0, 0), { once: true });
});
