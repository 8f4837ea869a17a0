// Status and metrics of callees' instances, as this caller knows them.

import Identity
import Primitives
import SidecarLogic
import Transport
import Workloads

extension Driver {
    static func write(_ known: MeshStatus.CalleeInstance, to json: inout JSONWriter) {
        json.member("instance", known.instance.description)
        json.member("host", known.host)
        json.member("zone", known.zone?.name)
        json.member("version", known.version)
        json.member("near", "\(known.locality)")
        if let latency = known.latency { json.member("latency_us", latency.nanoseconds / 1000) }
        json.member("flows", known.open)
        json.member("taken", known.taken)
        json.member("failures", known.failed)
        json.member("left_out", known.leftOut)
    }

    /// For `mesh ping`: all instances, including those that take no flows.
    func writeInstances(of view: PeerView, to json: inout JSONWriter) {
        json.member("instances", array: view.instances) { writer, known in
            writer.object {
                Driver.write(known, to: &$0)
                if let roundTrip = links[known.link]?.roundTrip {
                    $0.member("round_trip_us", roundTrip.nanoseconds / 1000)
                }
            }
        }
        json.member("unconnected", array: view.unconnected) { writer, known in
            writer.object {
                $0.member("instance", known.instance.description)
                $0.member("host", known.host)
                $0.member("zone", known.zone?.name)
                $0.member("version", known.version)
                $0.member("why", known.why)
            }
        }
    }

    // MARK: Metrics

    func writeInstances(to text: inout MetricsText) {
        let all = core.status.calls.flatMap { call in call.instances.map { (call.target, $0) } }
        guard !all.isEmpty else { return }
        let told = all.prefix(Limits.instanceSeriesMaximum)
        func family(
            _ name: String, _ kind: MetricKind, _ help: String,
            _ value: (MeshStatus.CalleeInstance) -> UInt64
        ) {
            text.family(name, kind, help) { family in
                for (callee, known) in told { family.sample(Driver.labels(callee, known), value(known)) }
            }
        }
        text.family(
            "mesh_callee_instance_latency_seconds", .gauge,
            "How long an instance of a callee takes to accept and to answer, as this caller sees it."
        ) { family in
            for (callee, known) in told {
                guard let latency = known.latency else { continue }
                family.sample(Driver.labels(callee, known), seconds: latency.seconds)
            }
        }
        family("mesh_callee_instance_flows_total", .counter, "Flows that an instance of a callee was given.")
        {
            $0.taken
        }
        family(
            "mesh_callee_instance_failures_total", .counter,
            "Those that it refused, reset or left unanswered."
        ) {
            $0.failed
        }
        family(
            "mesh_callee_instance_left_out", .gauge, "1 while it is left out since several failed in a row."
        ) {
            $0.leftOut == nil ? 0 : 1
        }
        family("mesh_callee_instance_left_out_total", .counter, "How often that began.") { $0.pauses }
        text.single(
            "mesh_callee_instances_untold", .gauge,
            "Instances of callees beyond \(Limits.instanceSeriesMaximum), of which these metrics say nothing.",
            all.count - told.count)
    }

    private static func labels(
        _ callee: WorkloadName, _ known: MeshStatus.CalleeInstance
    ) -> [(String, String)] {
        [
            ("callee", callee.description), ("callee_instance", known.instance.bytes.prefix(4).hex),
            ("callee_version", known.version), ("callee_host", known.host ?? ""),
            ("callee_zone", known.zone?.name ?? ""),
        ]
    }
}
