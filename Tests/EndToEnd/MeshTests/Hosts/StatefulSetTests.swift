// A StatefulSet is redundant: its members have different hosts, and never restart together.

import Foundation
import Testing

@testable import Harness

@Suite("The members of a StatefulSet", .scheduled(.medium))
struct StatefulSetTests {
    /// Each member writes the moment of its start, and the one at which it becomes ready.
    private func manifest(_ version: String) -> String {
        """
        apiVersion: apps/v1
        kind: StatefulSet
        metadata: {name: db, namespace: p}
        spec:
          replicas: 3
          podManagementPolicy: Parallel
          selector: {matchLabels: {app: db}}
          volumeClaimTemplates: [{metadata: {name: data}}]
          template:
            metadata: {labels: {app: db}}
            spec:
              terminationGracePeriodSeconds: 1
              containers:
                - name: db
                  image: box
                  imagePullPolicy: Never
                  command: [sh, -ec, "note() { busybox cut -d' ' -f1 /proc/uptime >>/db/\(version); }; note; [ \(version) != bad ]; busybox sleep 1; note; : >/tmp/\(version); exec busybox sleep infinity"]
                  readinessProbe: {exec: {command: [busybox, cat, /tmp/\(version)]}, periodSeconds: 1, failureThreshold: 30}
                  volumeMounts: [{name: data, mountPath: /db}]

        """
    }

    @Test(
        "StatefulSet members spread over hosts and update one at a time, and a bad version reaches only the first"
    )
    func change() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let site = try await DataHosts(hosts)
            let a = hosts[0]
            let first = try await site.type(a, "apply", try a.mesh.write(manifest("one"), to: "db.yaml"))
            #expect(hosts.allSatisfy { first.contains("running on \($0.name)") }, "\(first)")

            try await site.type(a, "apply", try a.mesh.write(manifest("two"), to: "db.yaml"))
            var times: [Double] = []
            for number in 0..<3 {
                times += try await site.inside("db-\(number)", "busybox cat /db/two", from: a).split(
                    separator: "\n"
                ).compactMap { Double($0) }
            }
            #expect(times.count == 6 && times == times.sorted(), "\(times)")

            let bad = try await site.outcome(a, ["apply", try a.mesh.write(manifest("bad"), to: "db.yaml")])
            #expect(bad.ending == .exited(1) && bad.error.contains("p/db-2 was not changed"), "\(bad)")
            #expect(try await site.inside("db-1", "echo $(busybox ls /db)", from: a) == "one two")
        }
    }
}
