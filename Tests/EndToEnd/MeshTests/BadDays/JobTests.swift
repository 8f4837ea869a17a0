// The domain remembers the jobs that have run, whatever becomes of their hosts.

import Foundation
import Testing

@testable import Harness

@Suite("Once means once", .scheduled(.long))
struct JobTests {
    private let out: String

    init() throws { out = try NetworkShare.directory() }

    /// Each run leaves a line with the time.
    private func job(_ name: String, then rest: String, _ more: String) -> String {
        "  \(name): {image: box, command: [sh, -c, 'busybox date +%s >>/out/\(name); \(rest)'], volumes: ['\(out):/out'], \(more)}\n"
    }

    private func runs(_ name: String) -> [Int] {
        ((try? String(contentsOfFile: "\(out)/\(name)", encoding: .utf8)) ?? "").split(separator: "\n")
            .compactMap { Int($0) }
    }

    @Test("neither the loss, the return nor the removal of their host repeats jobs or a scheduled run")
    func lostHost() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            func project(_ more: String) -> String {
                "name: p\nx-mesh: {shared: [\(out)]}\nservices:\n"
                    + job("seed", then: "true", "deploy: {replicas: 2}")
                    + job("broken", then: "exit 3", "restart: 'no', deploy: {replicas: 2}")
                    + job(
                        "long", then: "exec busybox sleep 1000",
                        "restart: 'no', stop_signal: SIGKILL, deploy: {replicas: 2}") + more
            }
            for other in [a, hosts[2]] { try await site.type(a, "hosts", "cordon", other.name) }
            let timed =
                "  timed: {image: box, command: [sh, -c, 'busybox date +%s >>/out/timed'], volumes: ['\(out):/out'], deploy: {replicas: 2}, "
                + "x-mesh: {schedule: '@every 10s'}}\n"
            try a.mesh.write(project(timed), to: "compose.yaml")
            _ = try await site.outcome(a, ["apply"])
            let once = { ["seed", "broken", "long"].map { runs($0).count } }
            try await eventually("the first runs", within: DataHosts.slow) { once() == [2, 2, 2] }
            // The records of jobs lie in the same state directory as the files of `mesh run`.
            try await site.type(b, "run", "p/seed", "busybox", "true")
            for other in [a, hosts[2]] { try await site.type(a, "hosts", "uncordon", other.name) }
            try await eventually("the forecast") {
                try await site.forecast(losing: b, on: a)["p/long"]?["outcome"].text == "not-repeated"
            }

            await b.stopHard()
            let before = runs("timed").count
            _ = try await site.screen(a, with: "an unknown result on b")
            try await eventually("a scheduled run elsewhere", within: DataHosts.slow) {
                runs("timed").count >= before + 2
            }
            try await b.boot()
            let returned = runs("timed").count
            try await eventually("the next scheduled run", within: DataHosts.slow) {
                runs("timed").count >= returned + 2
            }
            let times = runs("timed").sorted()
            #expect(zip(times, times.dropFirst(2)).allSatisfy { $1 - $0 >= 7 }, "\(times)")

            await b.stopHard()
            try await site.type(a, "hosts", "remove", "b")
            // A further service changes the others' names and rules, and is no reason for a run.
            try a.mesh.write(
                project(
                    timed
                        + "  new: {\(DataHosts.idle), depends_on: {seed: {condition: service_completed_successfully}}}\n"
                ), to: "compose.yaml")
            _ = try await site.outcome(a, ["apply"])
            try await site.inside("new", "true", from: a)
            _ = try await site.screen(a, with: "exit code 3")
            #expect(once() == [2, 2, 2])
            try await site.type(a, "restart", "p/long")
            try await eventually("the runs that were asked for") { once() == [2, 2, 4] }
        }
    }

    @Test("a move of its data repeats no job, a drain waits for one, and a manifest's limits end theirs")
    func limits() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            func manifest(_ name: String, _ script: String, _ limits: String) -> String {
                """
                apiVersion: batch/v1
                kind: Job
                metadata: {name: \(name), namespace: k}
                spec:
                  \(limits)
                  template:
                    spec:
                      restartPolicy: Never
                      terminationGracePeriodSeconds: 1
                      containers: [{name: c, image: box, imagePullPolicy: Never, command: [sh, -c, '\(script)']}]
                ---

                """
            }
            try a.mesh.write(
                manifest("tries", "echo try; exit 1", "backoffLimit: 3")
                    + manifest("slow", "echo try; exec busybox sleep 1000", "activeDeadlineSeconds: 3")
                    + manifest("busy", "exec busybox sleep 1000", "backoffLimit: 0").replacing(
                        "restartPolicy", with: "nodeName: a\n      restartPolicy"),
                to: "jobs.yaml")
            let applied = try await site.outcome(a, ["apply", "jobs.yaml"])
            #expect(applied.ending == .exited(1) && applied.error.contains("k/tries"), "\(applied)")
            _ = try await site.screen(a, with: "its deadline")

            try await site.apply(
                """
                services:
                  migrate: {image: box, command: [sh, -c, 'echo schema >>/db/rows'], volumes: [data:/db]}
                  db: {\(DataHosts.idle), volumes: [data:/db], depends_on: {migrate: {condition: service_completed_successfully}}}
                volumes: {data: {}}
                """, on: a)
            let other = try await site.home(of: "db", a).name == "a" ? "b" : "a"
            try await site.type(a, "volume", "move", "p/data", other)
            #expect(try await site.inside("db", "busybox xargs </db/rows", from: a) == "schema")
            try await site.type(a, "stop", "compose.yaml")
            try await site.type(a, "apply")
            #expect(try await site.inside("db", "busybox xargs </db/rows", from: a) == "schema schema")

            let drained = try await site.outcome(a, ["hosts", "drain", "a"])
            #expect(
                drained.ending == .exited(1)
                    && drained.error.contains("k/busy stays on a until it finishes"), "\(drained)")
            for (name, count) in [("k/tries", 4), ("k/slow", 1)] {
                #expect(
                    try await site.type(a, "logs", name).components(separatedBy: "try\n").count == count + 1,
                    "\(name)")
            }
        }
    }
}
