// The mounts of a compose project, of which a walk makes a file with stand-in images.

import Foundation

@testable import Harness

struct WalkShape: Sendable, CustomStringConvertible {
    struct Mount: Sendable {
        /// A path, a volume's name, or empty for an anonymous volume.
        var source: String
        var target: String
        var isReadOnly = false

        var isPath: Bool { source.hasPrefix("/") || source.hasPrefix(".") }
        var isFile: Bool {
            isPath
                && [source, target].allSatisfy {
                    $0.range(of: #"[^/]\.[a-ce-z][a-z]*$|/\.env$"#, options: .regularExpression) != nil
                }
        }
        var spelling: String { (source.isEmpty ? "" : source + ":") + target + (isReadOnly ? ":ro" : "") }
    }

    struct Service: Sendable {
        var name: String
        var mounts: [Mount]
        /// Whether its image declares a volume at /data.
        var declares = false
    }

    let description: String
    var services: [Service]

    static let own: [WalkShape] = [
        WalkShape(
            "blog",
            [
                "db": ["./db:/var/lib/db"], "app": ["./site:/www", "./app.conf:/etc/app.conf"],
                "web": ["./site/static:/static:ro"],
            ]),
        WalkShape(
            "media",
            [
                "index": ["/srv/media:/media", "config:/config"], "fetch": ["/srv/media/new:/new"],
                "cache": [],
            ]),
    ]

    /// Takes the first three services with mounts. Parts of the host are left out, and all other paths lie in /srv or the project.
    init(_ name: String, _ mounts: [String: [String]]) {
        description = name
        let all: [Service] = mounts.sorted { $0.key < $1.key }.map { name, texts in
            let label = name.lowercased().replacingOccurrences(
                of: "[^a-z0-9]+", with: "-", options: .regularExpression)
            return Service(name: label, mounts: texts.compactMap(WalkShape.mount))
        }
        services = Array((all.filter { !$0.mounts.isEmpty } + all.filter(\.mounts.isEmpty)).prefix(3))
    }

    private static func mount(_ text: String) -> Mount? {
        let plain = text.replacingOccurrences(
            of: #"\$\{[A-Za-z_0-9]+:?-([^}]*)\}"#, with: "$1", options: .regularExpression)
        let parts = plain.split(separator: ":").map {
            $0.count > 1 && $0.hasSuffix("/") ? String($0.dropLast()) : String($0)
        }
        let system =
            #"^/(proc|sys|dev|run|var/run|lib/modules|usr/src|var/lib/docker|etc/localtime|etc/timezone)(/|$)|\.sock$|^/(etc|tmp|var/log)?$|^\.$|[$~ ]|\.\."#
        guard let target = parts.count > 1 ? parts[1] : parts.first, target.hasPrefix("/"),
            parts.prefix(2).allSatisfy({ $0.range(of: system, options: .regularExpression) == nil }),
            !["/usr", "/usr/bin", "/bin", "/lib"].contains(target)
        else { return nil }
        let source = parts.count < 2 ? "" : parts[0].hasPrefix("/") ? "/srv" + parts[0] : parts[0]
        return Mount(source: source, target: target, isReadOnly: parts.count > 2 && parts[2].contains("ro"))
    }

    /// The shapes of a file with a project in each line: `{"project": NAME, "services": {NAME: {"mounts": […]}}}`.
    static func all(in file: String) throws -> [WalkShape] {
        try String(contentsOfFile: file, encoding: .utf8).split(separator: "\n").map { line in
            let project = try JSON(parsing: String(line))
            let mounts = project["services"].names.map { ($0, project["services"][$0]["mounts"].strings) }
            return WalkShape(project["project"].text ?? "", Dictionary(uniqueKeysWithValues: mounts))
        }
        .filter { $0.services.contains { $0.mounts.contains { !$0.isReadOnly } } }
    }

    /// - Parameter revision: changes every service, so that it is restarted.
    func file(revision: Int) -> String {
        let named = Set(services.flatMap(\.mounts).filter { !$0.isPath && !$0.source.isEmpty }.map(\.source))
        let lines = services.map { service in
            "  \(service.name): {\(service.declares ? DataHosts.declaring : DataHosts.idle), environment: [REVISION=\(revision)], "
                + "volumes: [\(service.mounts.map { "'\($0.spelling)'" }.joined(separator: ", "))]}"
        }
        return
            "x-mesh: {copies: 2}\nvolumes: {\(named.sorted().map { "\($0): {}" }.joined(separator: ", "))}\nservices:\n"
            + lines.joined(separator: "\n")
    }

    /// A script that makes what a checkout of the project has: its files, and the directories that it only reads.
    var checkout: String {
        let mounts = services.flatMap(\.mounts).filter(\.isPath)
        return
            (["true"]
            + mounts.filter(\.isFile).map { "mkdir -p \"$(dirname '\($0.source)')\"; touch '\($0.source)'" }
            + mounts.filter { $0.isReadOnly && !$0.isFile }.map { "mkdir -p '\($0.source)'" }).joined(
                separator: "; ")
    }
}
