// Translates common words of queries into those of the manual, and weighs the results by the kind of page.
// mdBook can only include a page or leave it out, but a flag must be found without the reference hiding the steps.
"use strict";

(() => {
  const GUIDES = /^docs\/(use|machines|kubernetes|migrate|on-call)\//;

  // The search matches only the stems of words, so "getting started" would find the errors at a member's start.
  const SYNONYMS = [
    [/\b(get(ting)? started|quickstart|tutorial)\b/i, "first cluster"],
    [/^(how (to|do i) )?set ?up( (an? )?(new )?cluster)?\W*$/i, "first cluster"],
    [/^(an? )?new cluster$/i, "first cluster"],
    [/^(bootstrap( an?)?|(three|3)[ -](node|member)) cluster$/i, "first cluster"],
    [/\blagging\b/i, "slow"],
    [/\bset ?up\b/i, ""],
    [/\bout of space\b/i, "full"],
    [/^install(ation)?$/i, "install quorate"],
    [/\b(import|switch|convert|upgrade(?= from))\b(?=.*\betcd\b)/i, "move migrate"],
    [/\bdisaster recovery\b/i, "recover lost quorum restore"],
    [/^.*\b(request (timed out|took too long)|deadline exceeded)\b.*$/i, "slow requests"],
  ];

  const translated = (query) => SYNONYMS.reduce((text, [words, own]) => text.replace(words, own), query);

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
    const results = search.call(this, translated(query), options);
    for (const result of results) {
      result.score *= weight(Number(result.ref));
    }
    return results.sort((first, second) => second.score - first.score);
  };
})();
