// The second part of the status page's script, which renders the view. Names and logs are inserted only as text nodes or
// attribute values, and the content security policy forbids inserting strings as HTML.

extension StatusPageAssets {
    static let viewScript = #"""
        const view = document.getElementById('view'), filter = document.getElementById('filter');
        const expanded = new Set();
        const drawn = new Set(['svg', 'g', 'rect', 'circle', 'path', 'text', 'marker', 'title', 'svg-a']);

        // element('td.short', {title: …}, children…)
        function element(selector, ...parts) {
          const [tag, ...classes] = selector.split('.');
          const node = drawn.has(tag)
            ? document.createElementNS('http://www.w3.org/2000/svg', tag.replace('svg-', ''))
            : document.createElement(tag);
          if (classes.length) node.setAttribute('class', classes.join(' '));
          for (const part of parts.flat(Infinity)) {
            if (part?.constructor === Object) for (const name in part) node.setAttribute(name, part[name]);
            else if (part || part === 0) node.append(part);
          }
          return node;
        }

        // Changes only what differs, so that selections, focus and scrolling stay.
        function patch(old, fresh) {
          const children = [...fresh.childNodes];
          children.forEach((child, place) => {
            const known = old.childNodes[place];
            if (!known) old.append(child);
            else if (known.isEqualNode(child)) return;
            else if (known.cloneNode().isEqualNode(child.cloneNode())) patch(known, child);
            else known.replaceWith(child);
          });
          while (old.childNodes.length > children.length) old.lastChild.remove();
        }

        const count = (number, noun) => `${number} ${noun}${number === 1 ? '' : 's'}`;
        const fits = (...texts) => texts.join(' ').toLowerCase().includes(filter.value.trim().toLowerCase());
        const clip = (text, length) => text.length > length ? text.slice(0, length - 1) + '…' : text;
        const isWorkload = name => /^[a-z0-9-]+\/[a-z0-9-]+$/.test(name) && !name.startsWith('outside/');
        const troubledFirst = services => services.toSorted((a, b) => (b.tone === 'bad') - (a.tone === 'bad'));
        const badge = (tone, text) => element(`span.badge.dot.${tone}`, text);
        const notice = (tone, ...parts) => element(`div.card.notice.${tone}`, parts);

        function link(label) {
          const name = label.replace(/\.\d+$/, '');
          return isWorkload(name) ? element('a', {href: '#' + name}, label) : label;
        }

        function span(milliseconds) {
          const seconds = Math.max(0, milliseconds / 1000);
          const [size, unit] = [[86400, 'd'], [3600, 'h'], [60, 'min']].find(([size]) => seconds >= 2 * size) ?? [1, 's'];
          return `${Math.floor(seconds / size)} ${unit}`;
        }

        function ago(time) {
          const date = new Date(time);
          return time && element('time', {title: date.toLocaleString()}, `${span(now() - date)} ago`);
        }

        function bytes(number) {
          const power = Math.min(4, Math.floor(Math.log2(number || 1) / 10));
          return `${(number / 1024 ** power).toFixed(power ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
        }

        function section(title, command, ...parts) {
          return element('section', element('h2', title, element('small', command)), parts);
        }

        function empty(route, text) {
          const complaint = sources.get(route)?.errors;
          return element('p.empty', !isLoaded(route) ? 'Loading…' : complaint || (filter.value ? 'Nothing matches the filter.' : text));
        }

        // A column is [title, classes, cell, label on a phone].
        function table(name, rows, limit, columns) {
          const shown = expanded.has(name) ? rows : rows.slice(0, limit);
          return [
            element('table',
              element('thead', element('tr', columns.map(([title, classes]) => element(`th.${classes}`, title)))),
              element('tbody', shown.map(row => element('tr', columns.map(([, classes, cell, label]) =>
                element(`td.${classes}`, label && {'data-label': label}, cell(row))))))),
            shown.length < rows.length && element('a.more', {href: '#', 'data-more': name}, `Show all ${rows.length}`),
          ];
        }

        function hostCard(host, services, limit) {
          const own = services.filter(service => service.host === host.host);
          const roles = [host.own && 'this host', host.manager && 'manager', host.version].filter(Boolean);
          const [tone, state] = !host.here ? ['bad', 'unreachable'] : host.pressure ? ['warn', `low on ${host.pressure}`] : ['ok', 'up'];
          const shown = troubledFirst(own).slice(0, limit);
          return element(`div.card.host.${tone}`,
            element('div.title', element('b', host.host), badge(tone, state)),
            element('p.faint', roles.concat(host.addresses?.slice(0, 1) ?? []).join(' · ')),
            !host.here && element('p.tinted', 'last seen ', ago(host.last_seen)),
            Math.abs(host.clock_ahead_seconds) >= 5 && element('p.warn.tinted',
              `clock is ${span(Math.abs(host.clock_ahead_seconds) * 1000)} ${host.clock_ahead_seconds > 0 ? 'ahead' : 'behind'}`),
            element('div.chips',
              shown.map(service => element(`a.chip.dot.${service.tone}`, {href: '#' + service.name, title: service.state}, service.label)),
              own.length > shown.length && element('span.chip.idle', `${own.length - shown.length} more`),
              !own.length && element('p.faint', 'no services')));
        }

        function serviceTable(services) {
          return element('div.card', !services.length ? empty('ps', 'No services yet. Deploy with mesh apply FILE.')
            : table('services', services.length > 30 ? troubledFirst(services) : services, 30, [
              ['Service', 'name', service => link(service.label)],
              ['State', 'short', service => badge(service.tone, service.state)],
              ['Host', 'short', service => service.host, 'on'],
              ['For', 'short.number', service => service.span && span(service.span) || '', 'for'],
              ['Restarts', 'short.number', service => service.restarts || '', 'restarts'],
              ['Last end, or why it waits', 'long.faint', service =>
                [service.next && `runs next in ${span(new Date(service.next) - now())}`, service.note].filter(Boolean).join(' · ')],
            ]));
        }

        function guestSection(entries) {
          return entries.length > 0 && section('Guests', 'mesh hosts --guests', element('div.card', table('guests', entries, 8, [
            ['Guest', 'name', entry => entry.guest],
            ['Runs', 'short', entry => link(entry.workload)],
            ['Connected to', 'short', entry => entry.host, 'connected to'],
            ['Since', 'short.faint', entry => ago(entry.since)],
            ['Version', 'short.faint', entry => entry.version],
          ])));
        }

        // From left to right, or from top to bottom where the window is narrow.
        function map(calls, services) {
          const room = view.clientWidth - 2 * parseFloat(getComputedStyle(view).paddingLeft) - 26;
          let rows = layers(calls);
          const isUpright = rows.length * 190 > room, [width, height] = [isUpright ? 140 : 156, 44];
          const most = Math.max(1, Math.floor(room / (width + 14)));
          if (isUpright) rows = rows.flatMap(row => row.flatMap((_, place) => place % most ? [] : [row.slice(place, place + most)]));
          const step = isUpright ? height + 44 : Math.min(300, (room - width - 4) / Math.max(1, rows.length - 1));
          const pitch = isUpright ? width + 14 : height + 20, [long, wide] = isUpright ? [height, width] : [width, height];
          const across = Math.max(...rows.map(row => row.length)) * pitch + (isUpright ? 0 : 40);
          const places = new Map(rows.flatMap((row, depth) => row.map((name, place) =>
            [name, {along: 2 + depth * step, aside: across / 2 + (place - (row.length - 1) / 2) * pitch}])));
          const point = (along, aside) => isUpright ? [aside, along] : [along, aside];
          const lines = calls.filter(call => call.from !== call.to).map(call => {
            const [from, to] = [places.get(call.from), places.get(call.to)], isBack = to.along < from.along;
            // Lines fan out along a box's side, and bend around the boxes that lie between their ends.
            const fan = Math.max(-wide / 3, Math.min(wide / 3, (to.aside - from.aside) / 7)) + (isBack ? 7 : 0);
            const [start, end] = isBack ? [from.along, to.along + long] : [from.along + long, to.along];
            const level = (from.aside + to.aside) / 2, middle = (start + end) / 2;
            const obstacle = [...places.values()].find(box => (box.along - from.along) * (box.along - to.along) < 0
              && Math.abs(box.aside - level) < wide / 2 + 4);
            const detour = obstacle && obstacle.aside + (level < obstacle.aside ? -1 : 1) * pitch / 2;
            const [first, last] = [from.aside + fan, to.aside - (isBack ? -fan : fan)];
            const curve = (a, b, c, d) => `C${point((a + c) / 2, b)} ${point((a + c) / 2, d)} ${point(c, d)}`;
            const [near, far] = obstacle ? [obstacle.along, obstacle.along + long].sort((a, b) => isBack ? b - a : a - b) : [middle];
            const way = obstacle ? `${curve(start, first, near, detour)} L${point(far, detour)} ${curve(far, detour, end, last)}`
              : curve(start, first, end, last);
            const tone = call.flows ? 'ok' : 'bad';
            return element(`path.call.${tone}`, {d: `M${point(start, first)} ${way}`, 'marker-end': `url(#${tone})`},
              element('title', `${call.from} → ${call.to}: ${count(call.flows, 'connection')}, ${call.denied} refused`));
          });
          const boxes = [...places].map(([name, place]) => {
            const own = services.filter(service => service.name === name), [x, y] = point(place.along, place.aside - wide / 2);
            const tone = ['bad', 'warn', 'ok'].find(tone => own.some(service => service.tone === tone)) ?? 'idle';
            const [space, short] = isWorkload(name) ? name.split('/') : ['outside', name.replace('outside/', '')];
            const detail = [space, [...new Set(own.map(service => service.host))].join(', ')].filter(Boolean).join(' · ');
            return element(isWorkload(name) ? `svg-a.${tone}` : 'g.idle.outside', {href: '#' + name},
              element('title', name), element('rect', {x, y, width, height, rx: 8}),
              element('circle', {cx: x + 14, cy: y + 15, r: 4}),
              element('text', {x: x + 25, y: y + 19}, clip(short, 15)), element('text.faint', {x: x + 25, y: y + 35}, clip(detail, 19)));
          });
          const [right, bottom] = point((rows.length - 1) * step + long + 4, across);
          return element('div.map', element('svg', {width: right, height: bottom, role: 'group', 'aria-label': 'Map of connections'},
            ['ok', 'bad'].map(tone => element('marker',
              {id: tone, viewBox: '0 0 8 8', refX: 7, refY: 4, markerWidth: 8, markerHeight: 8, markerUnits: 'userSpaceOnUse', orient: 'auto'},
              element(`path.${tone}`, {d: 'M0 0 8 4 0 8z'}))), lines, boxes));
        }

        function callSection(calls, services, command) {
          const recent = new Set(calls.toSorted((a, b) => b.last.localeCompare(a.last)).slice(0, 40));
          return section('Connections', command, element('div.card', !calls.length ? empty('edges', 'No connections recorded.') : [
            map(calls.filter(call => recent.has(call)), services),
            table('calls', calls, 8, [
              ['Caller and callee', 'long', call => [link(call.from), ' → ', link(call.to)]],
              ['Ports', 'short', call => clip([...call.ports].join(', '), 30), 'port'],
              ['Connections', 'short.number', call => call.flows || '', 'connections'],
              ['Bytes', 'short.number', call => call.bytes ? bytes(call.bytes) : ''],
              ['Refused', 'short.number.bad.tinted', call => call.denied || '', 'refused'],
              ['Last', 'short.number.faint', call => ago(call.last)],
            ]),
            recent.size < calls.length && element('p.more.faint', `The map shows the ${recent.size} most recent connections. Use the filter to see others.`),
          ]));
        }

        function requestSection(rows, command) {
          const latency = microseconds => microseconds === null ? '' : `${(microseconds / 1000).toFixed(1)} ms`;
          return rows.length > 0 && section('HTTP requests', command, element('div.card', table('requests', rows, 8, [
            ['Caller and callee', 'name', row => [link(row.caller), ' → ', link(row.workload), `:${row.port}`]],
            ['Rule', 'long', row => row.rule],
            ['Host', 'short', row => row.host ?? session.host, 'on'],
            ['Per second', 'short.number', row => row.rate.toFixed(1), 'per second'],
            ['Requests', 'short.number', row => row.requests, 'requests'],
            ['Errors', 'short.number.bad.tinted', row => row.errors || '', 'errors'],
            ['Refused', 'short.number.bad.tinted', row => row.refused || '', 'refused'],
            ['Median', 'short.number', row => latency(row.p50_us), 'median'],
            ['99 %', 'short.number', row => latency(row.p99_us), '99 %'],
          ])));
        }

        const findingTones = {ok: 'ok', note: 'warn', bad: 'bad'};
        const worstFirst = rows => ['bad', 'note', 'ok'].flatMap(state => rows.filter(row => row.state === state));
        const advised = row => [row.text, row.fix && element('p.fix', row.fix)];

        function lossSections({forecast = [], findings = []}) {
          const losses = worstFirst(forecast.filter(row => fits(row.workload, row.lost, row.text)));
          const protections = worstFirst(findings.filter(row => fits(row.subject, row.text)));
          return [
            section('If a host is lost', 'mesh check', element('div.card', !losses.length ? empty('check', 'No data is at risk.')
              : table('losses', losses, 8, [
                ['Host', 'short', row => badge(findingTones[row.state], row.lost)],
                ['Service', 'name', row => link(row.workload)],
                ['Result, and what helps', 'long', advised],
              ]))),
            protections.length > 0 && section('Copies and backups', 'mesh check', element('div.card', table('protections', protections, 8, [
              ['Protection', 'short', row => badge(findingTones[row.state], row.subject)],
              ['Services and ages', 'long', advised],
            ]))),
          ];
        }

        function refusalSection(refusals, command) {
          return section('Refused', command, element('div.card', !refusals.length ? empty('why', 'Nothing was refused.')
            : table('refusals', refusals, 6, [
              ['When', 'short.faint', refusal => ago(refusal.time)],
              ['Caller and target', 'name', refusal => [link(refusal.caller), ' → ', refusal.tried]],
              ['Times', 'short.number', refusal => `${refusal.count}×`],
              ['Why, and what helps', 'long', refusal => [refusal.rule, refusal.fix && element('p.fix', refusal.fix)]],
            ])));
        }

        function historySection(route, command) {
          const events = knownEvents(route).filter(event => fits(event.name, event.host, event.kind, event.text));
          const remarks = sources.get(route)?.errors;
          const tones = {start: 'ok', refusal: 'bad', trouble: 'warn', alert: 'warn', health: 'warn', move: 'warn'};
          const tone = event => event.details?.exit_code ? 'bad' : tones[event.kind] ?? 'idle';
          return section('History', command, element('div.card', !events.length ? empty(route, 'No events yet.') : [
            table('history', events, 10, [
              ['When', 'short.faint', event => ago(event.time)],
              ['Service', 'name', event => link(event.name ?? '')],
              ['Host', 'short', event => event.host, 'on'],
              ['Kind', 'short', event => badge(tone(event), event.kind)],
              ['Event', 'long', event => event.text],
            ]),
            remarks && element('p.more.faint', remarks),
          ]));
        }

        function logSection(name) {
          const route = `logs?name=${name}`, lines = values(route).filter(line => fits(line.text, line.host));
          const isSpread = new Set(lines.map(line => line.host)).size > 1, own = knownHosts().find(host => host.own).host;
          return section('Log', `mesh logs ${name}`, !lines.length ? element('div.card', empty(route, 'The log is empty.'))
            : element('div.card.log', {tabindex: 0}, lines.map(line => element('div', {class: line.stream},
              element('time', {title: line.time}, new Date(line.time).toTimeString().slice(0, 8)),
              isSpread && element('span.faint', line.host ?? own), line.program && element('span.faint', line.program),
              element('span', clip(line.text.replace(/\x1b\[[0-9;]*[A-Za-z]/g, ''), 4000))))));
        }

        function troubles(services, hosts) {
          const all = hosts.filter(host => !host.here).map(host => [element('b', host.host), ' is unreachable; last seen ', ago(host.last_seen)])
            .concat(services.filter(service => service.tone === 'bad').map(service => [
              element('b', link(service.label)), `: ${service.state}`, service.note && ` · ${service.note}`,
              (service.advice ?? []).map(line => element('p.fix', line))]));
          return all.slice(0, 8).map(parts => notice('bad', parts))
            .concat(all.length > 8 && notice('bad', `and ${all.length - 8} more, below`));
        }

        // Complaints beside an answer, such as the name of a silent host.
        function complaints() {
          const partial = [...sources].filter(([route, source]) => source.errors && !route.startsWith('history')
            && (source.values.length || route === 'ps'));
          const lines = [...new Set(partial.flatMap(([, source]) => source.errors.split('\n')))];
          return [session.trouble && notice('bad', session.trouble), lines.length > 0 && notice('warn', lines.join('\n'))];
        }

        function overview(hosts, services) {
          const bad = services.filter(service => service.tone === 'bad').length, silent = hosts.filter(host => !host.here).length;
          const unsettled = services.filter(service => service.tone === 'warn').length;
          const check = values('check')[0] ?? {}, atRisk = is => new Set((check.forecast ?? []).filter(is).map(row => row.workload)).size;
          const failing = atRisk(row => row.state === 'bad') || (check.findings ?? []).filter(row => row.state === 'bad').length;
          const exposed = atRisk(row => row.outcome === 'data-lost');
          const faults = [silent && `${count(silent, 'host')} unreachable`, bad && `${count(bad, 'service')} in trouble`,
            !silent && failing && `${count(failing, 'service')} not protected as configured`].filter(Boolean);
          const [tone, headline] = session.trouble || !values('ps').length ? ['idle', 'Status unknown']
            : faults.length ? ['bad', faults.join(', ')] : unsettled ? ['warn', `${count(unsettled, 'service')} not yet stable`]
            : exposed ? ['warn', `The data of ${count(exposed, 'service')} is on one disk`]
            : services.length && !values('check').length ? ['idle', 'All services running']
            : services.length ? ['ok', 'All is well'] : ['idle', 'No services yet'];
          const shown = services.filter(service => fits(service.label, service.host, service.state));
          document.title = `${headline} · mesh`;
          return [
            element(`h1.dot.${tone}`, headline),
            element('p.faint', `${services.filter(service => service.runs).length} of ${count(services.length, 'service')}`
              + ` running, ${hosts.length - silent} of ${count(hosts.length, 'host')} up`),
            element('div', session.trouble ? complaints() : [troubles(services, hosts), complaints()]),
            section('Hosts', 'mesh hosts', element('div.hosts', hosts.map(host => hostCard(host, shown, hosts.length > 4 ? 3 : 12)))),
            guestSection((values('ps')[0]?.guests ?? []).filter(entry => fits(entry.guest, entry.workload, entry.host))),
            section('Services', 'mesh ps', serviceTable(shown)),
            lossSections(check),
            callSection(knownCalls().filter(call => fits(call.from, call.to)), services, 'mesh edges'),
            requestSection(knownRequests().filter(row => fits(row.caller, row.workload, row.rule)), 'mesh top'),
            refusalSection(knownRefusals().filter(refusal => fits(refusal.caller, refusal.tried, refusal.rule)), 'mesh why'),
            historySection('history', 'mesh history'),
          ];
        }

        function detail(name, services) {
          const own = services.filter(service => service.name === name);
          document.title = `${name} · mesh`;
          return [
            element('h1', name), element('a', {href: '#'}, '← All services'),
            element('div', complaints(), troubles(own, [])),
            own.length > 0 && section('Instances', 'mesh ps', serviceTable(own)),
            logSection(name),
            historySection(`history?name=${name}`, `mesh history ${name}`),
            callSection(knownCalls().filter(call => [call.from, call.to].includes(name)), services, `mesh edges ${name}`),
            requestSection(knownRequests().filter(row => [row.caller, row.workload].includes(name)), `mesh top ${name}`),
            refusalSection(knownRefusals().filter(refusal => [refusal.caller, refusal.callee].includes(name)), `mesh why ${name}`),
          ];
        }

        function render() {
          if (!hasBegun()) return patch(view, element('main', complaints()));
          const hosts = knownHosts(), services = knownServices(hosts), log = view.querySelector('.log');
          const isAtEnd = !log || log.scrollHeight - log.scrollTop - log.clientHeight < 20;
          const parts = chosen() ? detail(chosen(), services) : overview(hosts, services);
          // The log stands still while somebody reads further up.
          const fresh = element('main', parts);
          if (!isAtEnd && log.dataset.filter === filter.value) fresh.querySelector('.log')?.replaceWith(log.cloneNode(true));
          fresh.querySelector('.log')?.setAttribute('data-filter', filter.value);
          patch(view, fresh);
          if (isAtEnd) view.querySelector('.log')?.scrollTo(0, 1e9);
          document.getElementById('viewpoint').textContent = `seen from ${hosts.find(host => host.own).host}`;
          if (!performance.getEntriesByName('first view').length) performance.mark('first view');
        }

        view.addEventListener('click', event => {
          if (!event.target.dataset?.more) return;
          event.preventDefault();
          expanded.add(event.target.dataset.more);
          render();
        });
        addEventListener('hashchange', () => {
          filter.value = '';
          expanded.clear();
          view.replaceChildren();
          refresh();
          render();
        });
        filter.addEventListener('input', render);
        addEventListener('resize', render);
        setInterval(refresh, 500);
        refresh();
        """#
}
