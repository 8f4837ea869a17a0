import Applications
import Foundation
import Workloads

@testable import Deployments

/// A project of texts, planned without any file of the host's.
enum ComposeFiles {
    static let directory = "/srv/shop"

    static func readerContext(
        _ files: [String: String], variables: [String: String] = [:], profiles: Set<String> = []
    ) -> ComposeProject.LoadingInputs {
        func text(_ path: String) -> String? {
            files[path.hasPrefix(directory + "/") ? String(path.dropFirst(directory.count + 1)) : path]
        }
        return ComposeProject.LoadingInputs(
            variables: variables, profiles: profiles, home: "/srv/ann",
            tree: { (source) throws(FileLineDiagnostic) in
                guard let text = text(source.path) else {
                    throw FileLineDiagnostic(
                        1, ConfigurationError("it can't be read", fix: "make it"), file: source.path)
                }
                return try ComposeYAMLParser.parseNonEmptyDocuments(Array(text.utf8), source)
            }, read: text)
    }

    static var host: ComposeConversionContext {
        ComposeConversionContext(
            freePort: { _, _, range in range == 1...UInt16.max ? 49_000 : range.lowerBound },
            stateRelay: ["mesh", "state-relay"])
    }

    /// - Parameter paths: those that are named; the others lie beside them.
    static func plan(
        _ files: [String: String], _ paths: [String] = ["compose.yaml"], variables: [String: String] = [:],
        profiles: Set<String> = []
    ) throws(FileLineDiagnostic) -> ComposePlan {
        let surroundings = readerContext(files, variables: variables, profiles: profiles)
        let project = try ComposeProject(
            paths.map { "\(directory)/\($0)" }, directory: directory, surroundings)
        return ComposePlan(project, surroundings, host: host)
    }

    static func plan(_ text: String) throws(FileLineDiagnostic) -> ComposePlan {
        try plan(["compose.yaml": text])
    }
}

extension ComposePlan {
    func configuration(_ service: String) -> WorkloadConfiguration? {
        workloads.first { $0.service == service }?.configuration
    }

    /// `LINE KEY: what; fix`
    var refusals: [String] {
        findings.compactMap { finding in
            guard case .refused(let what, let fix) = finding.fate else { return nil }
            return "\(finding.line) \(finding.key): \(what); \(fix)"
        }
    }

    func fate(_ key: String) -> ComposeKey.Handling? { findings.first { $0.key == key }?.fate }
}
