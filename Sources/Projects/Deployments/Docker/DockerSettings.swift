// The settings of docker's client that decide where a command acts, and what its containers get.
// docs/reference/docker-settings.md lists all settings.

import HostSupport
import Identity
import Primitives
import SystemIO

package struct DockerSettings {
    package struct Endpoint: Equatable {
        /// `unix:///var/run/docker.sock`, `ssh://USER@MACHINE`, or another of docker's addresses.
        package let address: String
        /// The setting that has chosen the address, for messages.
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
        // A file that can't be parsed matters only if it may choose another machine.
        (file, isFileBroken) = (parsed ?? .null, parsed == nil && content.contains("currentContext".utf8))
    }

    /// The engine that docker's client would call. As in the client, `DOCKER_HOST` takes precedence over `DOCKER_CONTEXT`.
    package func endpoint() throws(CommandError) -> Endpoint {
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

    /// The variables, as `NAME=value`, that docker gives to containers and builds for the key `proxies`.
    package func proxyVariables(for endpoint: Endpoint) -> [String] {
        let own: JSON = file["proxies"][endpoint.address]
        let proxies: JSON = own == .null ? file["proxies"]["default"] : own
        return ["http", "https", "ftp", "no", "all"].flatMap { kind -> [String] in
            guard let value = proxies[kind + "Proxy"].text, !value.isEmpty else { return [] }
            return ["\(kind.uppercased())_PROXY=\(value)", "\(kind)_proxy=\(value)"]
        }
    }

    /// Refuses the settings that would make docker choose other images than mesh does.
    ///
    /// - Parameter architecture: that of the machine that runs the command; nil if that is another one.
    package func refuseImageSettings(architecture: String?) throws(CommandError) {
        if let text = variables["DOCKER_CONTENT_TRUST"], ComposeEnvironment.flag(text) != false {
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
