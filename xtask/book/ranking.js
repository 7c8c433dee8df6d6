// Ranks the guides and the reference above the pages that operators rarely search for.
// mdBook's own settings can only remove a page from the search.
(() => {
  const SECONDARY_PAGES = /^(internals\/|CHANGELOG\.html|figures\.html|(reference\/)?cli\.html)/;
  const SECONDARY_WEIGHT = 0.4;

  // This guide names the subjects of most other pages, so it is secondary unless the query is about an import.
  const MIGRATION_PAGE = "guides/migration.html";
  const ABOUT_IMPORTS = /import|migrat|convert|switch over|kuma|gatus|robot|blackbox|csv|spreadsheet/i;

  const isSecondary = (url, query) =>
    url.startsWith(MIGRATION_PAGE) ? !ABOUT_IMPORTS.test(query) : SECONDARY_PAGES.test(url);

  const index = window.elasticlunr.Index.prototype;
  const search = index.search;

  index.search = function (query, options) {
    // Messages say "name not found", and the reference lists that as name_not_found.
    const code = query.trim().replace(/\s+/g, "_");
    const results = search.call(this, `${query} ${code}`, options);
    for (const result of results) {
      if (isSecondary(window.search.doc_urls[result.ref], query)) {
        result.score *= SECONDARY_WEIGHT;
      }
    }
    return results.sort((first, second) => second.score - first.score);
  };
})();
