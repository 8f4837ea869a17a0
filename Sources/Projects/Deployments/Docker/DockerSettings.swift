// The docker client's settings that determine which engine a command uses, and which variables its containers receive.
// docs/reference/docker-settings.md lists all settings.

import HostSupport
import Identity
import Primitives
import SystemIO

package struct DockerSettings {
    package struct Endpoint: Equatable {
        /// `unix:///var/run/docker.sock`, `ssh://USER@MACHINE`, or another of docker's addresses.
        package let address: String
        /// The name of the setting that the address came from, for use in messages.
        package let source: String

        package var socket: String? {
            address.hasPrefix("unix://") ? String(address.dropFirst("unix://".count)) : nil
        }

        /// `[USER@]MACHINE[:PORT]`, without the path of a socket that may follow.
        package var authority: String {
            String(
                (address.firstRange(of: "://").map { address[$0.upperBound...] } ?? address[...]).prefix {
                    $0 != "/"
                })
        }
    }

    private let variables: [String: String]
    let directory: String
    /// The content of `config.json`.
    let file: JSON
    private let isFileBroken: Bool

    package init(_ variables: [String: String] = ProcessEnvironment.environment()) {
        self.variables = variables.filter { !$0.value.isEmpty }
        directory = self.variables["DOCKER_CONFIG"] ?? (self.variables["HOME"] ?? "") + "/.docker"
        let bytes: [UInt8] = (FileBytes.read(directory + "/config.json", limit: 16 << 20) ?? [])
        let content: [UInt8] = Array(bytes.dropFirst(bytes.starts(with: [0xEF, 0xBB, 0xBF]) ? 3 : 0))
        let parsed: JSON? = JSON(parsing: content)
        // An unparsable `config.json` is an error only if it mentions `currentContext`, which may select another machine.
        (file, isFileBroken) = (parsed ?? .null, parsed == nil && content.contains("currentContext".utf8))
    }

    /// Returns the endpoint of the engine that docker's client would call. As in the client, `DOCKER_HOST` takes precedence over
    /// `DOCKER_CONTEXT`.
    package func engineEndpoint() throws(CommandError) -> Endpoint {
        if let address = variables["DOCKER_HOST"] { return Endpoint(address: address, source: "DOCKER_HOST") }
        guard variables["DOCKER_CONTEXT"] != nil || !isFileBroken else {
            throw CommandError(
                "cannot read docker's current context, because \(directory)/config.json is not valid JSON",
                fix: "correct the file, or set DOCKER_CONTEXT")
        }
        let context: String = variables["DOCKER_CONTEXT"] ?? file["currentContext"].text ?? ""
        guard !["", "default"].contains(context) else {
            return Endpoint(address: "unix:///var/run/docker.sock", source: "docker's default context")
        }
        let path: String = "\(directory)/contexts/meta/\(SHA256.hash(Array(context.utf8)).hex)/meta.json"
        guard
            let address = FileBytes.read(path).flatMap({ JSON(parsing: $0) })?["Endpoints"]["docker"]["Host"]
                .text
        else {
            throw CommandError(
                "docker's context \"\(context)\" was not found; nothing was changed",
                fix: "see docker context ls")
        }
        return Endpoint(address: address, source: "docker's context \(context)")
    }

    /// Returns the `NAME=value` variables that docker passes to containers and builds, from the `proxies` key of `config.json`.
    package func proxyVariables(for endpoint: Endpoint) -> [String] {
        let own: JSON = file["proxies"][endpoint.address]
        let proxies: JSON = own == .null ? file["proxies"]["default"] : own
        return ["http", "https", "ftp", "no", "all"].flatMap { kind -> [String] in
            guard let value = proxies[kind + "Proxy"].text, !value.isEmpty else { return [] }
            return ["\(kind.uppercased())_PROXY=\(value)", "\(kind)_proxy=\(value)"]
        }
    }

    /// Throws if a docker setting may make docker choose different images than mesh does.
    ///
    /// - Parameter architecture: the CPU architecture of the machine that runs the command, or nil if that machine is remote.
    ///   With nil, any `DOCKER_DEFAULT_PLATFORM` is rejected.
    package func validateImageSettings(architecture: String?) throws(CommandError) {
        if let text = variables["DOCKER_CONTENT_TRUST"], ComposeEnvironment.parseBool(text) != false {
            throw CommandError(
                "DOCKER_CONTENT_TRUST is set, but mesh doesn't verify Notary's signatures; nothing was changed",
                fix: "name the images by their digests, and unset the variable")
        }
        guard let platform = variables["DOCKER_DEFAULT_PLATFORM"] else { return }
        let words: [String] = platform.split(separator: "/").map {
            ["x86_64": "amd64", "aarch64": "arm64"][String($0)] ?? String($0)
        }
        guard architecture.map({ !words.contains($0) && words != ["linux"] }) != false else { return }
        throw CommandError(
            "DOCKER_DEFAULT_PLATFORM is \(platform), but mesh chooses each image for the host that runs it; "
                + "nothing was changed",
            fix: "unset the variable, and name an image of another platform by its digest")
    }
}
