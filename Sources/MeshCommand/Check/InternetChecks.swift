// Describes how this host finds the other hosts of its domain on the internet.

import HostSupport
import SidecarProtocol

extension InternetSearchStatus {
    var words: String {
        guard problem.isEmpty else { return "it can't look for others there: \(problem)" }
        guard searches > 0 else {
            return "it looks for others there, and no DHT node has answered yet"
        }
        let left =
            kept > 0
            ? "\(kept) of them keep this host's address"
            : "none keeps this host's address, since others can't connect to it or it listens nowhere"
        return
            "\(answered) nodes of BitTorrent's DHT answered last, and \(left); found there while a host was"
            + " missing: \(found), of which hosts of this domain: \(met)"
    }

    /// Below a table.
    var line: String { "On the internet: \(words).\n" }

    var finding: Finding {
        let subject = "hosts on the internet"
        guard problem.isEmpty else {
            return .note(
                subject, words,
                fix: "let this host send UDP out, or name other DHT nodes in bootstrap of node.yaml")
        }
        return .ok(subject, words)
    }

    var json: JSON {
        .object([
            "problem": .text(problem), "searches": .number(Int(clamping: searches)),
            "answered": .number(Int(clamping: answered)), "kept": .number(Int(clamping: kept)),
            "found": .number(Int(clamping: found)), "met": .number(Int(clamping: met)),
        ])
    }
}
