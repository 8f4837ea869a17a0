import Identity
import Primitives
import SidecarProtocol
import Transport
import Workloads

extension FlowRecord {
    /// Writes the record's JSON members, as used in record files and by `GET /flows`.
    func write(to json: inout JSONWriter) {
        json.member("time", time)
        json.member("event", event.rawValue)
        json.member("flow_id", hex: flow?.bytes)
        json.member("direction", direction.rawValue)
        json.member("protocol", port.protocol.description)
        json.member("port", UInt64(port.port))
        json.member("src") { source.write(to: &$0) }
        // For a destination outside the mesh that hasn't been resolved, the name is written in place of the address.
        let name = destination.identity.isEmpty ? attempt?.name : nil
        json.member("dst") { destination.write(to: &$0, name: name) }
        json.member("verdict", isAllowed ? "allow" : "deny")
        json.member("rule", rule)
        json.member("policy") { policy in
            policy.member("name", "config")
            policy.member("head") { head.write(to: &$0) }
        }
        json.member("decision_epoch", decisionEpoch)
        json.member("bytes_sent", bytesSent)
        json.member("bytes_recv", bytesReceived)
        json.member("duration_ms", durationMilliseconds)
        json.member("reason", reason?.name)
        if let attempt {
            json.member("tried", attempt.name)
            json.member("count", attempt.count)
            if let request = attempt.request { json.member("request", request) }
        }
        if let ownPool { json.member("own_pool", ownPool.description) }
        if let remedy { json.member("fix", remedy.description) }
    }
}

extension FlowRecord.CallerOrCallee {
    fileprivate func write(to json: inout JSONWriter, name: String? = nil) {
        json.member("identity", identity)
        if let pool { json.member("pool", pool.description) }
        json.member("version", version)
        if let endpoint { json.member("addr", endpoint) } else { json.member("addr", name) }
    }
}

extension PolicyEpochAndHash {
    func write(to json: inout JSONWriter) {
        json.member("epoch", epoch)
        json.member("hash", hex: hash)
    }
}
