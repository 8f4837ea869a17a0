// Describes how this host finds the other hosts of its domain on the internet.

import HostSupport
import SidecarProtocol

extension DHTSearchStatus {
    var summary: String {
        guard problem.isEmpty else { return "cannot search for other hosts: \(problem)" }
        guard searches > 0 else {
            return "searching for other hosts, but no DHT node has responded yet"
        }
        let left =
            kept > 0
            ? "\(kept) of them store this host's address"
            : "none stores this host's address, because this host is unreachable or not listening"
        return
            "\(answered) nodes of BitTorrent's DHT responded to the last search, and \(left); found "
            + "while a host was missing: \(found), of which hosts of this domain: \(met)"
    }

    /// The status as a sentence, for printing below a table.
    var summaryLine: String { "On the internet: \(summary).\n" }

    var finding: CheckFinding {
        let subject = "hosts on the internet"
        guard problem.isEmpty else {
            return .note(
                subject, summary,
                fix: "allow outbound UDP on this host, or list other DHT nodes under bootstrap in node.yaml")
        }
        return .ok(subject, summary)
    }

    var json: JSON {
        .object([
            "problem": .text(problem), "searches": .number(Int(clamping: searches)),
            "answered": .number(Int(clamping: answered)), "kept": .number(Int(clamping: kept)),
            "found": .number(Int(clamping: found)), "met": .number(Int(clamping: met)),
        ])
    }
}
