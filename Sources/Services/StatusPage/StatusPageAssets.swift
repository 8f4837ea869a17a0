// The status page's HTML and CSS. The page loads no external resources.

enum StatusPageAssets {
    static let markup = #"""
        <!doctype html>
        <html lang="en">
        <meta charset="utf-8">
        <meta name="viewport" content="width=device-width, initial-scale=1">
        <meta name="color-scheme" content="light dark">
        <title>mesh</title>
        <link rel="icon" href="data:,">
        <link rel="stylesheet" href="page.css">
        <link rel="preload" href="ps" as="fetch" crossorigin>
        <link rel="preload" href="hosts" as="fetch" crossorigin>
        <script src="page.js" defer></script>
        <header>
          <a class="brand" href="#">mesh</a>
          <span id="viewpoint" class="faint"></span>
          <input id="filter" type="search" placeholder="Filter" aria-label="Filter" autocomplete="off">
        </header>
        <main id="view"></main>
        <noscript>The page needs JavaScript. mesh ps, mesh edges and mesh why show the same information.</noscript>
        </html>
        """#

    static let style = #"""
        :root {
          --back: #f5f6f8; --card: #fff; --line: #e1e4ea; --text: #1a1f29; --faint: #5f6878; --link: #2257c9;
          --ok: #15803d; --warn: #a15c07; --bad: #c62828; --idle: #687182; --edge: #8794a8;
          --mono: ui-monospace, "SF Mono", Menlo, Consolas, "DejaVu Sans Mono", monospace;
        }
        @media (prefers-color-scheme: dark) {
          :root {
            --back: #0f1218; --card: #181c25; --line: #2a303d; --text: #e4e8ef; --faint: #98a2b4; --link: #86aefc;
            --ok: #4cc97c; --warn: #e8b04b; --bad: #ff7b72; --idle: #8b95a7; --edge: #66738a;
          }
        }
        .ok { --tone: var(--ok) } .warn { --tone: var(--warn) } .bad { --tone: var(--bad) }
        .idle { --tone: var(--idle) }
        * { box-sizing: border-box }
        body {
          margin: 0; background: var(--back); color: var(--text); overflow-wrap: anywhere;
          font: 14px/1.5 Inter, system-ui, -apple-system, "Segoe UI", sans-serif;
        }
        a { color: var(--link); text-decoration: none } a:hover { text-decoration: underline }
        header, main { padding-inline: max(14px, 50% - 600px) }
        header {
          position: sticky; top: 0; z-index: 1; display: flex; gap: 14px; align-items: center; height: 52px;
          background: var(--card); border-bottom: 1px solid var(--line); white-space: nowrap;
        }
        .brand { font-size: 18px; font-weight: 700; letter-spacing: -.02em; color: var(--text) }
        #viewpoint { flex: 1; overflow: hidden; text-overflow: ellipsis }
        input {
          width: min(260px, 36vw); padding: 5px 10px; font: inherit; color: inherit; background: var(--back);
          border: 1px solid var(--line); border-radius: 8px;
        }
        main { padding-bottom: 48px }
        h1 { margin: 26px 0 2px; font-size: 23px; line-height: 1.3; letter-spacing: -.02em }
        h2 { margin: 28px 0 8px; font-size: 15px }
        h2 small { margin-left: 8px; font: 12px var(--mono); color: var(--faint) }
        p { margin: 0 }
        .faint { color: var(--faint) }
        .tinted { color: var(--tone) }
        .card { background: var(--card); border: 1px solid var(--line); border-radius: 10px }
        .empty { padding: 14px 16px; color: var(--faint) }
        .more { display: block; padding: 9px 16px; border-top: 1px solid var(--line) }
        .dot::before {
          content: ""; display: inline-block; width: .56em; height: .56em; margin: 0 .5em .08em 0;
          border-radius: 50%; background: var(--tone);
        }
        .dot.bad::before { border-radius: 1px }
        .dot.idle::before { background: none; box-shadow: inset 0 0 0 1.5px var(--tone) }
        .badge, .chip {
          display: inline-block; padding: 1px 9px; border-radius: 12px; font-size: 12.5px;
          background: color-mix(in srgb, var(--tone) 11%, transparent);
        }
        .badge { color: var(--tone); font-weight: 500; white-space: nowrap }
        .chip { color: var(--text); padding-block: 3px }
        .notice { margin-top: 10px; padding: 10px 14px; border-left: 3px solid var(--tone); white-space: pre-line }
        .fix { color: var(--faint); font: 12.5px/1.6 var(--mono) }

        .hosts { display: grid; gap: 12px; grid-template-columns: repeat(auto-fit, minmax(min(280px, 100%), 1fr)) }
        .host { padding: 13px 16px }
        .host.bad { border-color: var(--bad) }
        .title { display: flex; gap: 8px; align-items: baseline; justify-content: space-between }
        .title b { font-size: 15px }
        .host p { font-size: 12.5px }
        .chips { display: flex; flex-wrap: wrap; gap: 5px; margin-top: 10px }

        table { width: 100%; border-collapse: collapse; font-variant-numeric: tabular-nums }
        thead th { font-size: 12px; font-weight: 500; color: var(--faint); white-space: nowrap }
        th, td { padding: 8px 16px; text-align: left; vertical-align: baseline }
        td { border-top: 1px solid var(--line) }
        td.short { white-space: nowrap; width: 1% }
        td.name { min-width: 14em }
        th.tinted { color: var(--faint) }
        .number { text-align: right }

        .map { overflow-x: auto; padding: 12px }
        .map svg { display: block; margin: auto }
        .map rect { fill: var(--card); stroke: color-mix(in srgb, var(--tone) 55%, var(--line)) }
        .map .outside rect { stroke-dasharray: 4 3 }
        .map circle { fill: var(--tone) }
        .map text { fill: var(--text); font-size: 13px; font-weight: 500 }
        .map text.faint { fill: var(--faint); font-size: 11px; font-weight: 400 }
        .map a:hover { text-decoration: none } .map a:hover rect { stroke: var(--link); stroke-width: 2 }
        .map .call { fill: none; stroke: var(--edge); stroke-width: 1.5 }
        .map .call.bad { stroke: var(--bad); stroke-dasharray: 5 4 }
        .map .call:hover { stroke-width: 3 }
        .map marker path { fill: var(--edge) } .map marker .bad { fill: var(--bad) }
        .map + table th { border-top: 1px solid var(--line) }

        .log { max-height: 60vh; overflow-y: auto; padding: 10px 0; font: 12.5px/1.6 var(--mono) }
        .log div { display: flex; gap: 12px; padding: 0 14px; border-left: 2px solid transparent }
        .log time, .log .faint { flex: none; color: var(--faint) }
        .log span { white-space: pre-wrap; unicode-bidi: isolate }
        .log .stderr { border-color: var(--warn) }
        .log .mesh { color: var(--link) }

        @media (max-width: 720px) {
          input { font-size: 16px }
          h1 { font-size: 20px }
          thead, tr > td:empty { display: none }
          table, tbody { display: block }
          tr { display: flex; flex-wrap: wrap; gap: 2px 12px; align-items: baseline; padding: 10px 14px }
          tr + tr, .map + table { border-top: 1px solid var(--line) }
          td, td.short, td.name { display: block; width: auto; min-width: 0; padding: 0; border: 0 }
          td.short { white-space: normal }
          td.long { flex-basis: 100% }
          td[data-label]::before { content: attr(data-label) " "; color: var(--faint) }
          .log div { display: block } .log time, .log .faint { margin-right: 8px }
        }
        """#
}
