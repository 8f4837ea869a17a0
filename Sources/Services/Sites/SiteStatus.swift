// The file in which a host's `SiteAgent` reports its progress to commands and other hosts.

import HostClient
import HostSupport
import Workloads

package struct SiteStatus: Equatable {
    /// Another host's capabilities and current problem, as reported in the last exchange of site records (certificates and keys)
    /// with that host.
    struct PeerStatus: Equatable {
        var hasKeys = false
        var hasLego = false
        var problem = ""
    }

    /// Digests of what the web server Caddy last loaded or failed to load. `ownPlan` covers the sites of this host alone,
    /// `domainPlan` the sites of the whole domain, and `store` the certificates and keys. `store` is empty while Caddy is
    /// starting.
    var ownPlan = ""
    var domainPlan = ""
    var store = ""
    /// Whether the site records (certificates and keys) have been exchanged with all other hosts, except hosts that are
    /// unreachable, failing or too slow.
    var isShared = false
    /// An error that concerns all sites, for example that Caddy failed to start or rejected its config.
    var problem: CommandError?
    /// `orderProblem` is the reason why a due key or certificate can't be created, for example because no host can order
    /// certificates. `signingProblem` is the reason why this host can't sign certificates with the domain's private authority.
    var orderProblem: CommandError?
    var signingProblem: CommandError?
    /// The errors of ports that can't be opened, keyed by port, such as `80/tcp`.
    var blocked: [String: CommandError] = [:]
    /// The errors of sites that Caddy rejects, keyed by route id.
    var refused: [String: CommandError] = [:]
    /// The problems of other hosts, by their names.
    package var others: [String: CommandError] = [:]

    init() {}

    /// A one-line description of this host's problem, to send to other hosts. Empty if there is no problem.
    var summary: String {
        (problem ?? signingProblem ?? blocked.min { $0.key < $1.key }?.value)?.description ?? ""
    }

    private static func statusFilePath(_ paths: MeshPaths) -> String { paths.sitesDirectory + "/status.json" }

    init?(_ paths: MeshPaths) {
        guard
            let json = (try? FileContent.read(SiteStatus.statusFilePath(paths), atMost: 1 << 20)).flatMap({
                JSON(parsing: $0)
            })
        else {
            return nil
        }
        func decodeError(_ json: JSON) -> CommandError? {
            json["what"].text.map { CommandError($0, fix: json["fix"].text ?? "") }
        }
        ownPlan = json["own_plan"].text ?? ""
        domainPlan = json["domain_plan"].text ?? ""
        store = json["store"].text ?? ""
        isShared = json["shared"].bool == true
        (problem, orderProblem) = (decodeError(json["problem"]), decodeError(json["order_problem"]))
        signingProblem = decodeError(json["signing_problem"])
        for entry in json["blocked"].list { blocked[entry["of"].text ?? ""] = decodeError(entry) }
        for entry in json["refused"].list { refused[entry["of"].text ?? ""] = decodeError(entry) }
        for entry in json["others"].list { others[entry["of"].text ?? ""] = decodeError(entry) }
    }

    func write(_ paths: MeshPaths) throws {
        func encodeError(_ failure: CommandError?) -> JSON {
            failure.map { .object(["what": .text($0.what), "fix": .text($0.fix)]) } ?? .null
        }
        func encodeErrorList(_ all: [String: CommandError]) -> JSON {
            .list(all.map { encodeError($1).addingMembers(["of": .text($0)]) })
        }
        let whole = JSON.object([
            "own_plan": .text(ownPlan), "domain_plan": .text(domainPlan), "store": .text(store),
            "shared": .bool(isShared),
            "problem": encodeError(problem), "order_problem": encodeError(orderProblem),
            "signing_problem": encodeError(signingProblem), "blocked": encodeErrorList(blocked),
            "refused": encodeErrorList(refused), "others": encodeErrorList(others),
        ])
        try PrivateDirectory.createWithParents(paths.sitesDirectory, inStateDirectoryOf: paths)
        try KeyFiles.writeAtomically(SiteStatus.statusFilePath(paths), Array(whole.description.utf8))
    }
}
