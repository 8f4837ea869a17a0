// Ranks the hosts that could run an instance, by rendezvous hashing. All hosts that know the same list of hosts compute the same order.

import Identity
import Primitives
import Workloads

enum HostRanking {
    /// Returns the rank of `host` as a candidate to run the instance `slot`; the lowest rank comes first. Every host computes the
    /// same value.
    static func rendezvousHash(ofHost host: String, for slot: Slot) -> UInt64 {
        let workload = hash(slot.workload.name, hash(slot.workload.namespace, 0xCBF2_9CE4_8422_2325))
        return hash(host, workload &+ UInt64(slot.number))
    }

    /// Computes FNV-1a followed by MurmurHash3's finalizer, without which similar names would have similar hashes.
    private static func hash(_ text: String, _ seed: UInt64) -> UInt64 {
        var hash = seed
        for byte in text.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01B3 }
        hash = (hash ^ hash >> 33) &* 0xFF51_AFD7_ED55_8CCD
        hash = (hash ^ hash >> 33) &* 0xC4CE_B9FE_1A85_EC53
        return hash ^ hash >> 33
    }
}
