import ArgumentParser
import HostClient
import HostSupport
import Inspection

struct Edges: Command {
    static let configuration = CommandConfiguration(
        commandName: "edges",
        abstract: "Show the connection graph: callers, callees, ports, flows, bytes and refusals.",
        discussion: """
            Reads all flow records that you have access to, and queries the running sidecars on all hosts. \
            Expired records aren't counted. A flow that both ends report is counted once.

            Exit codes: 0 success, even if the graph is empty; 1 incomplete output: some records are \
            unreadable, or a host did not respond.
            """)

    enum GraphFormat: String, EnumerableFlag {
        case dot
        case svg

        static func help(for form: GraphFormat) -> ArgumentHelp? {
            switch form {
            case .dot: "Print the graph in the DOT language."
            case .svg: "Print the graph as SVG: mesh edges --svg > edges.svg."
            }
        }
    }

    @Flag(exclusivity: .exclusive) var form: GraphFormat?

    @OptionGroup var subject: SubjectOptions

    @OptionGroup var records: RecordsOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard !options.json || form == nil else {
            throw ValidationError("--json can't be combined with --\(form?.rawValue ?? "")")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let format: EdgesReport.Format =
            switch form {
            case .dot: .dot
            case .svg: .svg
            case nil: options.json ? .json : .table
            }
        var answer: CommandOutput = try EdgesReport.makeOutput(
            about: subject.workload.map { WorkloadArgument.resolved($0, in: options.directories.paths) },
            hosts: hosts.value, recordDirectories: records.directories, as: format,
            options.directories.paths)
        answer.warning += subject.omittedGuestRecordsWarning(
            command: "edges", paths: options.directories.paths)
        return answer
    }
}
