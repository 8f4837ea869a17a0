// `mesh compose config`: checks a project, and prints it or the names of its parts.

import Applications
import Deployments
import HostSupport
import Primitives
import Workloads

struct ComposeConfig {
    private let request: ParsedProjectCommand
    @Boxed private var compose: LoadedComposeProject

    init(_ request: ParsedProjectCommand) throws {
        self.request = request
        compose = try request.readCompose()
    }

    func makeOutput() throws -> CommandOutput {
        _ = try ComposeProjectSummary(compose).selectedServices(request.services)
        let model: NormalizedComposeValue
        do throws(FileLineDiagnostic) {
            model = try compose.plan.normalizedConfig(ofServices: request.services)
        } catch {
            throw CommandError(
                "\(error.file ?? compose.source):\(error.line): \(error.error.what)", fix: error.error.fix)
        }
        let warning: String = compose.plan.project.missing.map {
            Table.sanitized("\($0.file ?? ""):\($0.line): note: \($0.error)") + "\n"
        }.joined()
        if let names = namesRequestedByOptions(in: model) {
            return CommandOutput(text: names.map { $0 + "\n" }.joined(), warning: warning)
        }
        // Treat a key that mesh can't run as an error, because scripts use `config` to validate a file.
        try compose.validate(isForOtherHost: true)
        let format: String = request.value(.format) ?? "yaml"
        guard ["yaml", "json"].contains(format) else {
            throw CommandError("unknown --format \(format)", fix: "use yaml or json")
        }
        let text: String = request.has(.quiet) ? "" : format == "json" ? "\(model.json)\n" : try model.yaml()
        guard let path = request.value(.output), !text.isEmpty else {
            return CommandOutput(text: text, warning: warning)
        }
        try FileContent.write(Array(text.utf8), to: path)
        return CommandOutput(text: "", warning: warning)
    }

    /// Returns the names that an option such as `--services` requests, or nil if the whole project should be printed.
    private func namesRequestedByOptions(in model: NormalizedComposeValue) -> [String]? {
        if request.has(.profiles) { return compose.plan.profiles }
        if request.has(.services) { return ComposeConfig.inStartOrder(model["services"]?.members ?? []) }
        if request.has(.images) {
            return model["services"]?.members.map {
                $0.value["image"]?.text ?? "\(compose.plan.project.dockerName)-\($0.key)"
            }
        }
        guard let section = [ProjectRequestOption.volumes, .networks].first(where: request.has) else {
            return nil
        }
        return model[section.rawValue]?.members.map(\.key) ?? []
    }

    private static func inStartOrder(_ services: [NormalizedComposeValue.Member]) -> [String] {
        let needs: [String: [String]] = Dictionary(
            services.map { ($0.key, $0.value["depends_on"]?.members.map(\.key) ?? []) }
        ) { $1 }
        var (order, seen): ([String], Set<String>) = ([], [])
        func appendAfterDependencies(_ name: String) {
            guard let needed = needs[name], seen.insert(name).inserted else { return }
            for other in needed { appendAfterDependencies(other) }
            order.append(name)
        }
        for service in services { appendAfterDependencies(service.key) }
        return order
    }
}
