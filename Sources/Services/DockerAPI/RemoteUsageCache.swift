// The resource usage of programs on other hosts, as in `mesh top`. A dashboard opens one connection per container, and each is
// served by a separate process. These processes share one cached response, so that the hosts aren't queried for each container.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Workloads

struct RemoteUsageCache {
    /// The default maximum age of the cached response, in milliseconds.
    static let usualAge = 5_000

    private let last = LockedSharedBuffer()

    /// Returns the usage of a workload's instances on `host`.
    ///
    /// - Parameter age: the maximum age of the cached response, in milliseconds.
    /// - Returns: the response's time on a monotonic clock, and the instances' usages in a stable order.
    func instanceUsages(of workload: WorkloadName, on host: String, maximumAge age: Int) -> (
        milliseconds: Int, usages: [ProcessUsage]
    ) {
        let answer = cachedUsage(inNamespace: workload.namespace, maximumAge: age)
        let instances = answer["instances"].list.filter {
            $0["workload"].text == "\(workload)" && $0["host"].text == host
        }
        let usages = instances.map { instance in
            let program = instance["program"]
            return ProcessUsage(
                ticks: UInt64(clamping: program["cpu_ms"].integer ?? 0) &* ProcessUsage.ticksPerSecond
                    / 1_000,
                memory: UInt64(clamping: program["memory_bytes"].integer ?? 0))
        }
        return (answer["at"].integer ?? 0, usages)
    }

    private static func queryUsageFromHosts() throws -> JSON {
        var view = try DomainQuerySession(HostQueryScope(), .current())
        return .list(
            try view.queryRemoteHosts(HostToHostQuery(kind: .top)).flatMap { host, report in
                report["instances"].list.map { $0.taggedWithHost(host) }
            })
    }

    private func cachedUsage(inNamespace namespace: String, maximumAge age: Int) -> JSON {
        last.update { bytes in
            if let known = JSON(parsing: bytes),
                MonotonicTime.millisecondsExcludingSuspend() - (known["at"].integer ?? 0) < age
            {
                return known
            }
            let output: [UInt8]? = ForkedWork.runInChildProcess(seconds: 20) { _ in
                try? RemoteUsageCache.queryUsageFromHosts().bytes
            }
            let own = (JSON(parsing: output ?? []) ?? .null).list.filter {
                $0["workload"].text?.hasPrefix(namespace + "/") == true
            }
            let answer: JSON = .object([
                "at": .number(MonotonicTime.millisecondsExcludingSuspend()), "instances": .list(own),
            ])
            bytes = Array(answer.description.utf8)
            return answer
        } ?? .null
    }
}
