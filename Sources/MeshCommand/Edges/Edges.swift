import ArgumentParser
import HostSupport
import Inspection

struct Edges: Command {
    static let configuration = CommandConfiguration(
        commandName: "edges",
        abstract: "Show the graph of connections: callers, callees, ports, flows, bytes, refusals.",
        discussion: """
            Reads all records files that you can read, and asks the running sidecars of all hosts. Expired records \
            aren't counted. A flow that both ends report is counted once.

            Exit codes: 0 shown, even if there is nothing; 1 some records can't be read or a host doesn't answer, and the rest is \
            shown.
            """)

    enum Form: String, EnumerableFlag {
        case dot
        case svg

        static func help(for form: Form) -> ArgumentHelp? {
            switch form {
            case .dot: "As a graph in the DOT language."
            case .svg: "As an SVG that a browser shows: mesh edges --svg > edges.svg."
            }
        }
    }

    @Flag(exclusivity: .exclusive) var form: Form?

    @OptionGroup var subject: SubjectOptions

    @OptionGroup var records: RecordsOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard !options.json || form == nil else {
            throw ValidationError("--json and --\(form?.rawValue ?? "") exclude each other")
        }
    }

    func answer() throws -> CommandOutput {
        let format: EdgesReport.Format =
            switch form {
            case .dot: .dot
            case .svg: .svg
            case nil: options.json ? .json : .table
            }
        return try EdgesReport.answer(
            about: subject.workload, hosts: hosts.value, recordDirectories: records.directories, as: format,
            options.directories.paths)
    }
}
