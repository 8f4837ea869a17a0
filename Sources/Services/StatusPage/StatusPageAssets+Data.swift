// The first part of the status page's script, which fetches the commands' JSON and merges it into hosts, services and calls.

extension StatusPageAssets {
    static let dataScript = #"""
        'use strict';
        // By route: the last answer's JSON values and complaints, and when the next question is due.
        const sources = new Map();
        const pauses = {ps: 2, logs: 2, hosts: 4, status: 10, requests: 5, why: 10, check: 10, history: 10, edges: 15};
        const session = {host: '', skew: 0, trouble: ''};

        const chosen = () => /^#[a-z0-9-]+\/[a-z0-9-]+$/.test(location.hash) ? location.hash.slice(1) : '';
        const values = route => sources.get(route)?.values ?? [];
        const isLoaded = route => sources.get(route)?.values !== undefined;
        const hasBegun = () => isLoaded('ps') && isLoaded('hosts');
        const now = () => Date.now() + session.skew;

        function routes() {
          const name = chosen();
          return ['ps', 'hosts', ...(name ? [`logs?name=${name}`, `history?name=${name}`] : ['check', 'history']), 'edges', 'why', 'status', 'requests'];
        }

        async function load(route, source) {
          const began = Date.now();
          source.due = Infinity;
          try {
            const response = await fetch(route);
            const [first, ...lines] = (await response.text()).split('\n');
            if (!response.ok) {
              session.trouble = first;
            } else {
              const facts = JSON.parse(first);
              Object.assign(session, {host: facts.host, skew: facts.now * 1000 + 500 - Date.now(), trouble: ''});
              source.errors = facts.errors.trim();
              source.previous = source.values;
              source.values = lines.flatMap(line => { try { return [JSON.parse(line)]; } catch { return []; } });
            }
          } catch {
            session.trouble = 'mesh page has stopped or is unreachable. Showing the last known state.';
          }
          // A slow question is asked less often, so that the page never keeps a host busy.
          source.due = Date.now() + Math.max(pauses[route.split('?')[0]] * 1000, (Date.now() - began) * 4);
          render();
        }

        function refresh() {
          if (document.hidden && sources.size) return;
          const wanted = routes();
          for (const route of sources.keys()) if (!wanted.includes(route)) sources.delete(route);
          for (const route of wanted) if (!sources.has(route)) sources.set(route, {due: 0});
          const start = route => sources.get(route).due <= Date.now() && load(route, sources.get(route)).then(refresh);
          wanted.slice(0, 2).forEach(start);
          // The others wait for the first view, and take turns: each is a process on the host.
          const others = wanted.slice(2).sort((a, b) => sources.get(a).due - sources.get(b).due);
          if (hasBegun() && sources.get(others.at(-1)).due !== Infinity) start(others[0]);
        }

        const isOwn = name => /^mesh\/[^/]*$/.test(name);
        // A workload of another pool is reported by its three-part name, which stays as it is.
        const nameOf = identity => (identity ?? '').replace(/^spiffe:\/\/[^/]*\/ns\/([^/]+)\/w\//, '$1/');

        function condition(entry) {
          const health = entry.health?.state, hasFailed = entry.last_end && !/^exit code 0\b/.test(entry.last_end);
          switch (entry.state) {
            case 'running':
              if (health === 'unhealthy') return ['bad', 'unhealthy'];
              if (health === 'starting') return ['warn', 'starting'];
              if (entry.span_ms < 30000 && entry.restarts > 1 && hasFailed) return ['warn', 'restarted'];
              return entry.ready === false ? ['warn', 'not ready'] : ['ok', health ?? 'running'];
            case 'waiting': return ['bad', entry.waits || !entry.last_end ? 'waiting' : 'restarting'];
            case 'ended':
              if (hasFailed) return ['bad', 'failed'];
              return ['idle', entry.next_run ? 'scheduled' : 'completed'];
            case 'stopped': case 'completed': return ['idle', entry.state];
            case 'unknown': return ['bad', 'host unreachable'];
            default: return ['warn', entry.state];
          }
        }

        function knownHosts() {
          const listed = values('hosts')[0] ?? [];
          const own = listed.some(host => host.own) ? [] : [{host: session.host, own: true}];
          return own.concat(listed).map(host => ({...host, here: host.own || host.here}));
        }

        function knownServices(hosts) {
          const own = hosts.find(host => host.own).host, ps = values('ps')[0] ?? {};
          const silent = new Set(hosts.filter(host => !host.here).map(host => host.host));
          const services = (ps.workloads ?? []).map(entry => {
            const host = entry.host ?? (entry.state === 'stopped' ? '' : own);
            const [tone, state] = silent.has(host) ? ['bad', 'host unreachable'] : condition(entry);
            const isTimed = entry.state !== 'waiting' && state !== 'host unreachable' && entry.span_ms > 0;
            return {
              name: entry.workload, label: entry.workload + (entry.instance > 1 ? `.${entry.instance}` : ''),
              runs: entry.state === 'running' && !silent.has(host),
              host, tone, state, span: isTimed ? entry.span_ms : null, restarts: entry.restarts, next: entry.next_run,
              note: entry.waits ? `waits ${entry.waits}` : entry.health?.reason ?? entry.last_end ?? '',
            };
          });
          for (const work of ps.waiting ?? []) {
            const known = services.filter(service => service.name === work.workload);
            const facts = {tone: 'bad', state: 'waiting', runs: false, note: work.reason, advice: work.advice};
            for (const service of known) Object.assign(service, facts);
            if (!known.length) services.push({name: work.workload, label: work.workload, host: work.host ?? '', ...facts});
          }
          const kept = new Set(services.map(service => service.name));
          for (const instance of values('status')[0]?.instances ?? []) {
            if (kept.has(instance.workload) || isOwn(instance.workload)) continue;
            services.push({
              name: instance.workload, label: instance.workload, host: instance.host ?? own, runs: true,
              tone: instance.ready ? 'ok' : 'warn', state: instance.ready ? 'running' : 'not ready',
              span: instance.uptime_seconds * 1000, note: instance.error ?? 'started by mesh-launch',
            });
          }
          for (const entry of ps.guests ?? []) {
            services.push({
              name: entry.workload, label: entry.workload, host: entry.guest, runs: true, tone: 'ok', state: 'connected',
              note: `guest of ${entry.host}`,
            });
          }
          const {compare} = new Intl.Collator('en', {numeric: true});
          return services.sort((a, b) => compare(a.label, b.label));
        }

        // An edge for each caller and callee, over all ports and hosts. mesh's own traffic is left out.
        function knownCalls() {
          const calls = new Map();
          for (const edge of values('edges')[0]?.edges ?? []) {
            const [from, to] = [edge.from, edge.to].map(nameOf);
            if ([from, to].some(name => !name || isOwn(name) && name !== 'mesh/gateway')) continue;
            const key = `${from} ${to}`;
            if (!calls.has(key)) calls.set(key, {from, to, ports: new Set(), flows: 0, bytes: 0, denied: 0, last: ''});
            const call = calls.get(key);
            if (edge.port) call.ports.add(edge.port + (edge.protocol === 'udp' ? '/udp' : ''));
            call.flows += edge.flows;
            call.bytes += edge.bytes_to_callee + edge.bytes_to_caller;
            call.denied += edge.denied + edge.refused;
            if (edge.last > call.last) call.last = edge.last;
          }
          return [...calls.values()].sort((a, b) => (a.from + ' ' + a.to).localeCompare(b.from + ' ' + b.to));
        }

        function knownRefusals() {
          return (values('why')[0]?.refusals ?? [])
            .map(refusal => ({...refusal, callee: nameOf(refusal.to),
              caller: nameOf(refusal.from) || (refusal.direction === 'inbound' ? 'outside/clients' : refusal.workload)}))
            .filter(refusal => !isOwn(refusal.caller) || refusal.caller === 'mesh/gateway' || refusal.request);
        }

        // Counts and latencies cover each sidecar's lifetime. The rate covers the time since the previous answer, if there is one.
        function knownRequests() {
          const key = row => [row.instance, row.caller, row.port, row.rule].join(' ');
          const previous = new Map((sources.get('requests')?.previous?.[0]?.requests ?? []).map(row => [key(row), row]));
          return (values('requests')[0]?.requests ?? []).map(row => {
            const old = previous.get(key(row));
            const base = old?.span_ms < row.span_ms && old.requests <= row.requests ? old : {requests: 0, span_ms: 0};
            return {...row, rate: (row.requests - base.requests) * 1000 / (row.span_ms - base.span_ms)};
          });
        }

        const knownEvents = route => (values(route)[0]?.history ?? []).toReversed();

        // Rows of names: each callee stands behind its callers, but for calls that close a circle.
        function layers(calls) {
          const names = [...new Set(calls.flatMap(call => [call.from, call.to]))];
          const callees = name => calls.filter(call => call.from === name).map(call => call.to);
          const order = [], seen = new Set();
          const visit = name => {
            if (seen.has(name)) return;
            seen.add(name);
            callees(name).forEach(visit);
            order.unshift(name);
          };
          names.filter(name => !calls.some(call => call.to === name)).concat(names).forEach(visit);
          const depth = new Map(names.map(name => [name, 0])), rows = [];
          order.forEach((name, place) => {
            (rows[depth.get(name)] ??= []).unshift(name);
            for (const callee of callees(name)) {
              if (order.indexOf(callee) > place) depth.set(callee, Math.max(depth.get(callee), depth.get(name) + 1));
            }
          });
          // Near its callers, so that few lines cross.
          const height = new Map();
          for (const row of rows) {
            const pull = name => {
              const heights = calls.filter(call => call.to === name && height.has(call.from)).map(call => height.get(call.from));
              return heights.reduce((sum, value) => sum + value, 0) / (heights.length || 1);
            };
            row.sort((a, b) => pull(a) - pull(b));
            row.forEach((name, place) => height.set(name, place - row.length / 2));
          }
          return rows;
        }

        """#
}
