// Diagnoses a launch that is taking too long by inspecting its processes, because a timeout alone doesn't reveal the cause.

import Glibc
import SystemIO
import Workloads

struct SlowStartDiagnosis {
    /// The component whose startup the launcher is waiting for.
    enum StartupPhase: String {
        case sidecar = "mesh-sidecar"
        case network = "the program's network"
        case files = "the program's file system"
    }

    enum TimeoutDecision {
        case waitAgain
        case waitWithoutLimit
        case fail(String, observation: String)
    }

    /// The number of times that the start timeout has expired.
    private var waits: UInt64 = 0

    private static let waitsMaximum: UInt64 = 10

    /// Decides whether to keep waiting after a timeout. Waiting continues, normally up to a limit, while a process is runnable or
    /// the host is too busy to tell. A stopped process ends such a wait. The first extension is reported.
    mutating func diagnoseTimeout(_ step: StartupPhase, of processes: [pid_t], _ plan: LaunchPlan)
        -> TimeoutDecision
    {
        waits += 1
        let after: String = "after \(waits * LaunchSupervisor.startTimeout / 1_000_000_000) s"
        // Populating a volume has no time limit, because it depends on the disk's speed.
        if step == .files,
            plan.image?.hasManagedVolumes == true || plan.parts.contains(where: \.image.hasManagedVolumes)
        {
            StandardStreams.printError(
                "still preparing the volumes \(after); a large new volume or a slow disk takes longer")
            return .waitWithoutLimit
        }
        let states: [(process: pid_t, state: UInt8)] = processes.filter { $0 > 0 }.compactMap { process in
            ProcessStatus(of: process).map { (process, $0.state) }
        }
        let load: String? = HostLoad.overloadNote
        let observation: String =
            (states.map(SlowStartDiagnosis.describeProcessState) + [load].compactMap { $0 }).joined(
                separator: ", and ")
        let isStopped: Bool = states.contains { "Tt".utf8.contains($0.state) }
        let isRunning: Bool = states.contains { $0.state == UInt8(ascii: "R") }
        guard waits < SlowStartDiagnosis.waitsMaximum, !isStopped, isRunning || load != nil else {
            return .fail("\(step.rawValue) isn't ready \(after)", observation: observation)
        }
        if waits == 1 {
            StandardStreams.printError("still waiting for \(step.rawValue) \(after): \(observation)")
        }
        return .waitAgain
    }

    private static func describeProcessState(of process: pid_t, state: UInt8) -> String {
        switch Unicode.Scalar(state) {
        case "R": return "process \(process) is running"
        case "T", "t": return "process \(process) is stopped"
        default:
            let place: String = FileBytes.readText("/proc/\(process)/wchan") ?? "0"
            return "process \(process) is waiting" + (place == "0" ? "" : " in kernel function \(place)")
        }
    }
}
