// The resource usage of programs on other hosts, as in `mesh top`. A dashboard has a connection for each container, and each of
// them is a process, so they share one answer: the hosts are asked once for all.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Workloads

struct DomainUsage {
    /// In milliseconds.
    static let usualAge = 5_000

    private let last = SharedBytes()

    /// - Parameter age: how many milliseconds old the answer may be.
    /// - Returns: its time by a clock that never steps, and the instances in an order that stays.
    func programs(of workload: WorkloadName, on host: String, within age: Int) -> (
        milliseconds: Int, usages: [ProcessUsage]
    ) {
        let answer = answer(about: workload.namespace, within: age)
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

    private static func askHosts() throws -> JSON {
        var view = try DomainView(HostSelection(), .current())
        return .list(
            try view.gatherOthers(HostQuery(kind: .top)).flatMap { host, report in
                report["instances"].list.map { $0.from(host) }
            })
    }

    private func answer(about namespace: String, within age: Int) -> JSON {
        last.update { bytes in
            if let known = JSON(parsing: bytes),
                MonotonicTime.awakeMilliseconds() - (known["at"].integer ?? 0) < age
            {
                return known
            }
            let output: [UInt8]? = ForkedWork.result(seconds: 20) { _ in try? DomainUsage.askHosts().bytes }
            let own = (JSON(parsing: output ?? []) ?? .null).list.filter {
                $0["workload"].text?.hasPrefix(namespace + "/") == true
            }
            let answer: JSON = .object([
                "at": .number(MonotonicTime.awakeMilliseconds()), "instances": .list(own),
            ])
            bytes = Array(answer.description.utf8)
            return answer
        } ?? .null
    }
}
