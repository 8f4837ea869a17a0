// Status and metrics of the channels between workloads.

import Identity
import SidecarLogic
import SidecarProtocol
import Transport
import Workloads

extension Driver {
    /// Writes the peers that the program shares channels with now, and the state of each.
    func writeChannels(to json: inout JSONWriter) {
        guard core.configuration.hasChannels else { return }
        let heard = channels.publishers.values.sorted { $0.peer < $1.peer }
        let published = channels.subscribers.values.sorted { $0.peer < $1.peer }
        json.member("publishes_to", array: published) { writer, stream in
            writer.object {
                $0.member("workload", stream.peer.description)
                $0.member("messages", stream.sender.sent)
                $0.member("missed", stream.sender.missed)
                $0.member("denied", stream.sender.denied)
                $0.member("waiting_bytes", UInt64(stream.sender.waitingByteCount))
            }
        }
        json.member("hears", array: heard) { writer, stream in
            writer.object {
                $0.member("workload", stream.peer.description)
                $0.member("messages", stream.receiver.received)
                $0.member("missed", stream.receiver.missed)
                $0.member("denied", stream.receiver.denied)
            }
        }
    }

    func writeChannels(to text: inout MetricsText) {
        guard core.configuration.hasChannels else { return }
        let counts = channels.counts
        text.single(
            "mesh_channel_messages_sent_total", .counter,
            "Messages on channels that went to other workloads, once for each instance.", counts.published)
        text.single(
            "mesh_channel_messages_received_total", .counter,
            "Messages on channels of other workloads.", counts.heard)
        text.single(
            "mesh_channel_messages_missed_total", .counter,
            "Messages that other workloads missed, since they didn't keep up or the messages are too long.",
            counts.missed)
        text.single(
            "mesh_channel_messages_unheard_total", .counter,
            "Messages of other workloads that were missed here.", counts.unheard)
        text.single(
            "mesh_channel_messages_denied_total", .counter,
            "Messages on channels that the domain's policy didn't let through here.", counts.denied)
    }
}
