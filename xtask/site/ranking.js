// Weighs the results of the search by the kind of page.
// mdBook can only include a page or leave it out, but a flag must be found without the reference hiding the steps.
"use strict";

(() => {
  const GUIDES = /^docs\/(use|machines|kubernetes|migrate|on-call)\//;

  const pageOf = (url) => url?.split("#")[0];

  function weightOfPage(page) {
    if (page.startsWith("docs/start/")) {
      return 1.2;
    }
    return GUIDES.test(page) ? 1 : 0.4;
  }

  // Each result is a section. The first one of a page has its title, and is the best place to begin.
  function weight(section) {
    const urls = window.search.doc_urls;
    const page = pageOf(urls[section]);
    const isFirst = page !== pageOf(urls[section - 1]);
    return weightOfPage(page) * (isFirst ? 1.4 : 1);
  }

  const search = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (query, options) {
    const results = search.call(this, query, options);
    for (const result of results) {
      result.score *= weight(Number(result.ref));
    }
    return results.sort((first, second) => second.score - first.score);
  };
})();
