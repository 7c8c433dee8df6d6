// Ranks the guides and the reference above the pages that operators rarely search for.
// mdBook's own settings can only remove a page from the search.
(() => {
  const SECONDARY_PAGES = /^(internals\/|CHANGELOG\.html|figures\.html|(reference\/)?cli\.html)/;
  const SECONDARY_WEIGHT = 0.4;

  const index = window.elasticlunr.Index.prototype;
  const search = index.search;

  index.search = function (query, options) {
    const results = search.call(this, query, options);
    for (const result of results) {
      if (SECONDARY_PAGES.test(window.search.doc_urls[result.ref])) {
        result.score *= SECONDARY_WEIGHT;
      }
    }
    return results.sort((first, second) => second.score - first.score);
  };
})();
