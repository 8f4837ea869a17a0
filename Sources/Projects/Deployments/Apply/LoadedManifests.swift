// Kubernetes manifests as `mesh apply` loads them, converted to workloads.

import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct LoadedManifests {
    package let files: [String]
    package let plan: ManifestPlan
    package private(set) var workloads: [WorkloadToApply] = []
    /// The findings about mounted host paths that don't exist.
    private(set) var missing: [ComposeFinding] = []

    /// - Parameters:
    ///   - files: the absolute paths of the manifests, whose objects may refer to each other.
    ///   - namespace: the namespace for objects that don't specify one.
    ///   - directories: the locations of mesh's state, including the specs of managed workloads.
    package init(_ files: [String], namespace: String, trustDomain: String?, directories: MeshPaths) throws {
        self.files = files
        var documents: [ComposeValue] = []
        do throws(FileLineDiagnostic) {
            for file in files { documents += try LoadedManifests.readDocuments(file) }
        } catch {
            throw ConfigurationFailure(
                file: error.file ?? files[0], problems: [ConfigurationProblem(line: error.line, error.error)])
        }
        let ports = HostPortAllocator(directories, trustDomain: trustDomain)
        plan = ManifestPlan(
            documents, namespace: namespace, relay: StateRelayCommandLine.command,
            freePort: ports.allocatePort)
        let generated = Dictionary(grouping: plan.files, by: \.namespace).mapValues { files in
            Set(files.map { String($0.path.prefix { $0 != "/" }) })
        }
        for workload in plan.workloads {
            missing += workload.hostPaths.filter { !$0.isMade && FileStatus($0.path) == nil }.map { place in
                ComposeFinding(
                    file: place.file, line: place.line, key: workload.service,
                    fate: .refused(
                        "\(place.path) does not exist", fix: "create it, or set type: DirectoryOrCreate"))
            }
            var applied = try WorkloadToApply(
                workload, called: workload.service, source: workload.file,
                directory: FilePath.directory(of: workload.file),
                way: ": mount a ConfigMap instead of using env")
            applied.generatedVolumes = generated[applied.spec.workload.namespace] ?? []
            workloads.append(applied)
        }
    }

    /// Returns whether a file is a Kubernetes manifest. Scans its text instead of parsing it, because unrendered templates aren't
    /// valid YAML.
    package static func isManifest(_ bytes: [UInt8]) -> Bool {
        guard let text = try? TextFileNormalizer.convertToUTF8(bytes) else { return false }
        // Split at carriage returns too, because YAML accepts them as line endings.
        let lines = text.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
        func hasTopLevelKey(_ key: String) -> Bool {
            lines.contains { $0.starts(with: "\(key):".utf8) || $0.starts(with: "\"\(key)\":".utf8) }
        }
        if hasTopLevelKey("apiVersion"), hasTopLevelKey("kind") { return !hasTopLevelKey("mesh") }
        let isJSON = text.first { !" \t\r\n".utf8.contains($0) } == UInt8(ascii: "{")
        return isJSON && text.contains(Array("\"apiVersion\"".utf8)) && text.contains(Array("\"kind\"".utf8))
    }

    package static func isManifest(path: String) -> Bool {
        (try? FileContent.read(path, atMost: Limits.composeFileBytesMaximum)).map(isManifest) ?? false
    }

    private static func readDocuments(_ path: String) throws(FileLineDiagnostic) -> [ComposeValue] {
        let source = ComposeSourceFile(path: path, directory: FilePath.directory(of: path))
        let bytes: [UInt8]
        do throws(CommandError) {
            bytes = try SOPSFile.decryptIfNeeded(
                try FileContent.read(path, atMost: Limits.composeFileBytesMaximum + 1), at: path)
        } catch { throw FileLineDiagnostic(1, ConfigurationError(error.what, fix: error.fix), file: path) }
        let text = String(decoding: (try? TextFileNormalizer.convertToUTF8(bytes)) ?? bytes, as: UTF8.self)
        if let line = ManifestStringParsing.firstHelmTemplateLine(in: text),
            case .refused(let what, let fix) = ManifestStringParsing.unrendered
        {
            throw FileLineDiagnostic(line, ConfigurationError(what, fix: fix), file: path)
        }
        do throws(FileLineDiagnostic) { return try ComposeYAMLParser.parseAllDocuments(bytes, source) } catch
        {
            // Unrendered placeholders of other template engines aren't valid YAML either.
            let lines = text.lines
            guard lines.indices.contains(error.line - 1), lines[error.line - 1].contains("{{"),
                case .refused(let what, let fix) = ManifestStringParsing.unrendered
            else { throw error }
            throw FileLineDiagnostic(error.line, ConfigurationError(what, fix: fix), file: path)
        }
    }

    package var findings: [ComposeFinding] { plan.findings + missing }

    /// The findings that keep the manifests from being applied.
    package var refusals: [ComposeFinding] { findings.filter(\.isRefusal) }

    /// Throws a single error that lists all problems that prevent the manifests from being applied.
    package func validate() throws(ConfigurationFailure) {
        let problems = refusals.compactMap { finding -> ConfigurationProblem? in
            guard case .refused(let what, let fix) = finding.fate else { return nil }
            return ConfigurationProblem(
                file: finding.file, line: finding.line,
                ConfigurationError("\(finding.key): \(what)", fix: fix))
        }
        guard problems.isEmpty else { throw ConfigurationFailure(file: files[0], problems: problems) }
    }

    package func writeVolumeFiles(in paths: MeshPaths) throws(CommandError) {
        for file in plan.files { try LoadedManifests.write(file, in: paths) }
    }

    /// Writes a file into a volume, and creates its parent directories so that any user in a container can enter them.
    private static func write(_ file: ManifestDefinedFile, in paths: MeshPaths) throws(CommandError) {
        let location = paths.volumeDirectory(file.path, of: file.namespace)
        var parent = FilePath.directory(of: paths.volumeDirectory("x", of: file.namespace))
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        for part in file.path.split(separator: "/").dropLast() {
            parent += "/\(part)"
            try? Directory.createDurably(parent, mode: 0o755)
            guard FileStatus(parent, followsLink: false)?.isDirectory != true else { continue }
            throw CommandError("\(parent) is not a directory", fix: "remove it with mesh volume remove")
        }
        let draft = "\(location).\(getpid())"
        do {
            try FileBytes.replace(location, with: file.bytes, draft: draft) { fchmod($0, 0o444) == 0 }
        } catch {
            throw CommandError(
                "cannot write \(location): \(errorText(error.code))", fix: "check its directory")
        }
    }

    /// The settings that are applied differently than written. Each kind of difference has one line, with its first location and
    /// its count.
    package var notes: [String] {
        var sorts: [(how: String, first: ComposeFinding, count: Int)] = []
        for finding in plan.findings {
            guard case .otherwise(let how) = finding.fate else { continue }
            if let index = sorts.firstIndex(where: { $0.how == how }) {
                sorts[index].count += 1
            } else {
                sorts.append((how, finding, 1))
            }
        }
        return sorts.map { how, first, count in
            "\(first.file):\(first.line): note: \(first.key): \(how)" + (count > 1 ? " (\(count) times)" : "")
        }
    }
}
