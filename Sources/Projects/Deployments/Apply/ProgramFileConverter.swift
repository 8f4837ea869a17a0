// Converts systemd units, init scripts and Procfiles to workloads.

import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ProgramFileConverter {
    package let path: String
    /// The file's path as the user typed it, which may be a symbolic link with another name. Nil if the file was found in a
    /// directory, or is a systemd template.
    package var name: String?
    /// The directory that contains the file.
    package let directory: String

    package init(path: String, name: String? = nil, directory: String) {
        self.path = path
        self.name = name
        self.directory = directory
    }

    /// Parses the file into workloads. Returns nil if it has none of the supported formats.
    package func parseWorkloads(_ bytes: [UInt8]) throws -> [WorkloadToApply]? {
        guard
            let text = (try? TextFileNormalizer.convertToUTF8(bytes)).map({
                String(decoding: $0, as: UTF8.self)
            })
        else {
            return nil
        }
        let holder = [ProgramSearch.findMeshProgram("mesh-runner") ?? "mesh-runner", "hold", "--"]
        do {
            if SystemdServiceReader.isServiceUnit(text) {
                let unit = String(
                    path[(path.lastIndex(of: "/").map(path.index(after:)) ?? path.startIndex)...])
                let program = try SystemdServiceReader.parseUnit(
                    text, unit: unit, directory: directory, host: ProgramFileConverter.gatherLocalHostFacts(),
                    supervisorCommand: holder)
                return [try makeWorkload(program, namespace: "default")]
            }
            if InitScript.isInitScript(text) {
                let program = InitScript.makeProgram(
                    path: path, host: ProgramFileConverter.gatherLocalHostFacts(), supervisorCommand: holder)
                return [try makeWorkload(program, namespace: "default")]
            }
            guard Procfile.hasProcfileName(path) || Procfile.hasProcfileName(self.name ?? "") else {
                try rejectMisnamedProcfile(text)
                return nil
            }
            let programs = try Procfile.parsePrograms(
                try ComposeProjectFiles.readEnvFile(path) ?? text, variables: try envFileVariables())
            let name = directory.split(separator: "/").last.map(String.init) ?? "default"
            return try programs.map { try makeWorkload($0, namespace: ProgramName.sanitized(name)) }
        } catch let note as FileLineDiagnostic {
            throw ConfigurationFailure(
                file: note.file ?? path, problems: [ConfigurationProblem(line: note.line, note.error)])
        }
    }

    /// Throws a specific error if the file looks like a Procfile but isn't named like one. Parsed as a workload's config, it
    /// would get a misleading error about its first line.
    private func rejectMisnamedProcfile(_ text: String) throws(FileLineDiagnostic) {
        let isOther =
            path.hasSuffix(".yaml") || path.hasSuffix(".yml")
            || ConfigurationFileKind(Array(text.utf8)) != .workload
        guard !isOther, Procfile.looksLikeProcfile(text),
            !text.lines.contains(where: { $0.hasPrefix("workload:") })
        else { return }
        throw FileLineDiagnostic(
            1, "the file looks like a Procfile but is not named like one",
            fix: "rename it to Procfile or Procfile.NAME to run its lines in a shell")
    }

    /// The variables of the directory's `.env`.
    private func envFileVariables() throws -> [String] {
        try ComposeProjectFiles.readEnvFile(directory + "/.env").map(ProcfileEnvFile.parseVariables) ?? []
    }

    private static func gatherLocalHostFacts() -> ImportHostEnvironment {
        let entry = getpwuid(geteuid())
        return ImportHostEnvironment(
            hostName: ownHostName(),
            userName: entry.map { String(cString: $0.pointee.pw_name) } ?? "\(geteuid())", userID: geteuid(),
            home: entry.map { String(cString: $0.pointee.pw_dir) } ?? "/",
            read: { path in
                // Reading one extra byte detects a file that is too long.
                guard let bytes = try? FileContent.read(path, atMost: Limits.configurationBytesMaximum + 1)
                else {
                    return nil
                }
                guard bytes.count <= Limits.configurationBytesMaximum else { return bytes }
                return (try? TextFileNormalizer.convertToUTF8(bytes)) ?? bytes
            }, list: FileBytes.entryNames(inDirectory:))
    }

    private func makeWorkload(_ program: ImportedProgram, namespace: String) throws -> WorkloadToApply {
        func setting(_ key: String) -> String? { program.settings.last { $0.key == key }?.value }
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(
                namespace: setting("namespace") ?? namespace,
                name: setting("workload") ?? ProgramName.sanitized(program.name)))
        configuration.isNamed = true
        configuration.command = program.command
        configuration.restart = program.restart
        let names = WorkloadNameContext(
            namespace: configuration.workload.namespace,
            trustDomain: StoredTrustState.trustDomainName(.current()))
        var settings = program.settings
        if let user = program.user { settings.append(.init(key: "user", value: user, line: 1)) }
        for setting in settings where setting.key != "namespace" && setting.key != "workload" {
            try applySetting(setting, names, &configuration)
        }
        if let contradiction = configuration.contradictions().first {
            throw FileLineDiagnostic(1, contradiction.error.what, fix: contradiction.error.fix)
        }
        var workload = WorkloadToApply(configuration, source: path, directory: program.directory ?? directory)
        workload.spec.environment = program.environment
        workload.spec.stopTimeout = program.timeout
        workload.spec.preparation = program.preparation
        workload.notes = program.notes + configuration.httpWarnings().map { FileLineDiagnostic(1, $0.error) }
        return workload
    }

    private func applySetting(
        _ setting: ImportedProgram.MeshConfigSetting, _ names: WorkloadNameContext,
        _ configuration: inout WorkloadConfiguration
    ) throws {
        guard let key = ConfigurationKey.named(setting.key), key.form != .command, key.form != .programs,
            key.form != .schema
        else {
            throw FileLineDiagnostic(
                setting.line, "unknown mesh key \(setting.key)",
                fix: "see docs/reference/config.md for valid keys")
        }
        // Values are normally split at spaces. A caller entry with HTTP request rules contains spaces itself, so its whole line
        // is one value.
        let hasRules: Bool = key.form == .callers && setting.value.contains("=")
        for value in key.isList && !hasRules
            ? setting.value.split(separator: " ").map(String.init) : [setting.value]
        {
            do throws(ConfigurationError) {
                try key.read(value, names, &configuration)
            } catch {
                throw FileLineDiagnostic(setting.line, "\(setting.key): \(error.what)", fix: error.fix)
            }
        }
    }
}
