// A command about a project, as it was typed and before any file is read.

import Deployments
import HostClient
import HostSupport
import Primitives
import Workloads

struct ProjectRequest {
    enum Verb: String, CaseIterable {
        case plan, apply, down, start, pull, build, run
    }

    enum Flag: String, CaseIterable {
        case json, diff, pull, build, wait, local, volumes, replace
        case removeOrphans = "remove-orphans"
        case fromDocker = "from-docker"
        case ignoreDocker = "ignore-docker"
    }

    let verb: Verb
    var files: [String] = []
    var selection = ComposeSelection()
    var directories = MeshDirectories()
    var flags: Set<Flag> = []
    var services: [String] = []
    /// The program and arguments of `mesh run`.
    var command: [String] = []
    var givenTrustDomain: String?
    /// The option `--on`, or `--host` of `mesh run`.
    var host: String?
    var invitations: Int = 0
    var dockerCommand: String = "docker"

    var paths: MeshPaths { directories.paths }
    var isJSON: Bool { has(.json) }
    var trustDomain: String? { givenTrustDomain ?? TrustFiles.ownDomain(.current()) }
    /// Whether sent files take their lasting place.
    var installsFiles: Bool { verb == .apply && !has(.diff) || verb == .run }
    /// Whether the command needs secrets, and the contexts of builds.
    var needsSecrets: Bool { verb == .apply || verb == .run || verb == .build }

    func has(_ flag: Flag) -> Bool { flags.contains(flag) }

    mutating func set(_ values: [Flag: Bool]) { flags.formUnion(values.filter(\.value).keys) }

    /// - Parameter receiver: set if another machine has sent the files.
    func answer(from receiver: ProjectReceiver? = nil) throws -> CommandOutput {
        switch verb {
        case .plan: try PlanReport.answer(try RequestedProject(self, receiver))
        case .apply: try ProjectApplication(try RequestedProject(self, receiver)).answer()
        case .down, .start, .pull, .build: try ServiceChange(try RequestedProject(self, receiver)).answer()
        case .run: CommandOutput(text: try RunPreparation(self, receiver).prepare().save() + "\n")
        }
    }

    /// With whole paths, and with the files that are found if none is named.
    func namedFiles() throws(CommandError) -> SentProject.Named {
        func whole(_ paths: [String]) -> [String] { paths.map { FilePath.resolved(UnitSearch.path(of: $0)) } }
        let found: [String] =
            files.isEmpty && selection.file.isEmpty ? try ComposeDirectory.named([], selection) : files
        return SentProject.Named(
            files: whole(found), composeFiles: whole(selection.file),
            envFiles: selection.envFile.map(ComposeDirectory.wholePath))
    }
}

extension ProjectRequest {
    init(_ verb: Verb, files: [String], _ compose: ComposeOptions, _ options: ReportOptions) {
        self.init(verb: verb, files: files, selection: compose.value, directories: options.directories.value)
        set([.json: options.json])
    }

    /// The names of the files are left out, since they travel with the project.
    func encoded() -> [UInt8] {
        func optional(_ text: String?) -> CBOR { text.map(CBOR.text) ?? .null }
        return CBOR.array([
            .text(verb.rawValue), .texts(flags.map(\.rawValue).sorted()), .texts(services), .texts(command),
            .texts(selection.profile), optional(selection.projectName),
            optional(directories.runtimeDirectory),
            optional(directories.stateDirectory), optional(givenTrustDomain), optional(host),
            .unsigned(UInt64(clamping: invitations)), .text(dockerCommand),
        ]).encoded()
    }

    /// Refuses a verb or a flag of a later release, since ignoring it would give another result.
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "request", atLeast: 12)
        self.init(verb: try fields.choice(0))
        let names: [String] = try fields.texts(1)
        flags = Set(names.compactMap(Flag.init))
        try fields.require(flags.count == names.count, "flags")
        (services, command) = try (fields.texts(2), fields.texts(3))
        selection = ComposeSelection(profile: try fields.texts(4), projectName: fields[5]?.asText)
        directories = MeshDirectories(runtimeDirectory: fields[6]?.asText, stateDirectory: fields[7]?.asText)
        (givenTrustDomain, host) = (fields[8]?.asText, fields[9]?.asText)
        (invitations, dockerCommand) = try (Int(clamping: fields.unsigned(10)), fields.text(11))
        try fields.require(verb != .run || services.count == 1, "service")
    }
}
