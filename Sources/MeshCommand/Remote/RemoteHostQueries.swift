// Queries the machine that `MESH_HOST` names for the facts that a command needs before it can be sent there.

import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Planning
import Primitives
import SystemIO

enum RemoteHostQueries {
    private enum QueryKind: String {
        case projects
        case dockerNames = "docker-names"
    }

    /// The hidden subcommand that answers these queries on the remote machine.
    static let subcommand: String = "receive-inquiry"

    // Only the main thread uses these values.
    nonisolated(unsafe) private static var directories = MeshDirectories()
    nonisolated(unsafe) private static var knownProjects: [KnownProject]??

    /// If `MESH_HOST` is set, makes the compose file readers look up the current project among the projects on that remote machine.
    static func lookUpProjectsOnRemoteHostIfSet(in given: MeshDirectories = MeshDirectories())
        throws(CommandError)
    {
        guard let host = try SSHHost.fromEnvironment() else { return }
        if given.arguments != directories.arguments { (directories, knownProjects) = (given, nil) }
        KnownProjects.ofOtherMachine = { try projects(of: host) }
    }

    /// Returns the remote host's projects, or nil if the host has an earlier release.
    static func projects(of host: SSHHost) throws -> [KnownProject]? {
        if let knownProjects { return knownProjects }
        let found: [KnownProject]? = try sendQuery(.projects, to: host).map { bytes in
            try CBORFields(array: CBOR(canonical: bytes)).elements.map(KnownProject.init)
        }
        knownProjects = .some(found)
        return found
    }

    /// Returns the docker-style names of the remote host's containers and volumes. Returns nil if the host has an earlier
    /// release, or if its answer isn't valid JSON.
    static func dockerNames(of host: SSHHost) throws -> DockerNameIndex? {
        try sendQuery(.dockerNames, to: host).flatMap { JSON(parsing: $0) }.map(DockerNameIndex.init)
    }

    private static func sendQuery(_ subject: QueryKind, to host: SSHHost) throws -> [UInt8]? {
        let question: CBOR = .texts([
            subject.rawValue, directories.runtimeDirectory ?? "", directories.stateDirectory ?? "",
        ])
        let answer: (exitCode: Int32, output: [UInt8])? = try host.runInternalSubcommandRemotely(subcommand) {
            _ = FileBytes.write(LengthPrefix.frame(question.encoded()), to: $0)
        }
        if let code = answer?.exitCode, code != 0 { throw ExitCode(code) }
        return answer?.output
    }

    static func responseToQuery(_ frame: [UInt8]) throws -> [UInt8] {
        let fields = try CBORFields(array: CBOR(canonical: frame), of: "inquiry", atLeast: 3)
        let names: [String?] = try [1, 2].map { try fields.text($0) }.map { $0.isEmpty ? nil : $0 }
        let directories = MeshDirectories(runtimeDirectory: names[0], stateDirectory: names[1])
        switch try fields.enumCase(0) as QueryKind {
        case .projects: return CBOR.array(try KnownProjects(directories.paths).all().map(\.item)).encoded()
        case .dockerNames: return try DockerNameIndex(directories.paths).json.bytes
        }
    }
}
