import ArgumentParser
import HostSupport
import Identity
import StateFiles
import Workloads

struct StateInit: Verb {
    static let configuration = CommandConfiguration(
        commandName: "init",
        abstract: "Create a workload's strong state on this host.",
        discussion: """
            A state with `consistency: strong` begins once, with one replica that all others join. On a host that knows \
            no others, or has invited them, the first one to start does so by itself. In other cases run this on one host, \
            since both sides of a partition could otherwise begin a state.

            Exit codes: 0 the next replica that starts here begins the state; 2 there is one already.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let paths = options.place.paths
        let workload = try StateSubject(subject, in: paths).workload()
        let folder = paths.stateDataFolder(workload)
        let isNew: Bool
        do {
            // It makes the folder, and those above it.
            _ = try StateFolder(path: folder)
            isNew = try GroupFile.allow(in: folder)
        } catch {
            throw Complaint(error)
        }
        guard isNew else {
            throw Complaint(
                "\(workload) has a strong state here already", fix: "start it; or move \(folder) away first",
                exitCode: 2)
        }
        let json = JSON.object(["workload": .text(workload.description)])
        return Answer(
            text: options.json
                ? "\(json)\n" : "the next replica of \(workload) that starts on this host begins its state\n")
    }
}
