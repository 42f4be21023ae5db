// Marks the parts of tables that site.css cannot select by itself.
"use strict";

(() => {
  // A longer row does not fit on one line of a phone, even with narrow columns.
  const SHORT_ROW_CHARACTERS_MAX = 50;

  for (const table of document.querySelectorAll("main table")) {
    const [head, ...rows] = table.rows;
    const isLong = (row) => row.textContent.length > SHORT_ROW_CHARACTERS_MAX;
    table.classList.toggle("long-rows", rows.some(isLong));
    for (const cell of table.querySelectorAll("td")) {
      cell.dataset.column = head.cells[cell.cellIndex].textContent;
    }
    for (const code of table.querySelectorAll("code")) {
      code.classList.toggle("name", !code.textContent.includes(" "));
    }
  }
})();
