import Workloads

extension MeshPaths {
    /// The root of a host that joined, by which it is a manager or may become one.
    package var managerKeyFile: String { trustDirectory + "/manager.key" }
    /// The hosts that this one's root has let in. It goes where the issuer's directory goes.
    package var hostsFile: String { issuerDirectory + "/hosts" }
    /// The issuer's invitations: which hosts may join, and which have.
    package var invitationsFile: String { issuerDirectory + "/invitations" }
    /// The secrets of open invitations, as the node needs them.
    package var invitationSecretsFile: String { tombstonesDirectory + "/invitations" }
    /// The guest tokens that this manager has created, without their secrets.
    package var guestRegisterFile: String { issuerDirectory + "/guest-tokens" }
    /// The secrets of those tokens, as the node needs them.
    package var guestSecretsFile: String { tombstonesDirectory + "/guest-secrets" }
    /// The guest tokens of all managers, with their verifiers.
    package var sharedGuestTokensFile: String { tombstonesDirectory + "/guest-tokens" }
    /// On a guest, the node's configuration in canonical form.
    package var guestNodeFile: String { issuerDirectory + "/guest-node" }
    /// The hosts that this one's node has seen.
    package var knownHostsFile: String { tombstonesDirectory + "/hosts" }
    /// Nodes of the DHT that have answered this one.
    package var tableNodesFile: String { tombstonesDirectory + "/hash-table" }
    /// This host's zone by its labels.
    package var zoneFile: String { tombstonesDirectory + "/zone" }
    /// Where sidecars wait for connections that came to the node's port.
    package var callsSocket: String { nodeDirectory + "/calls.sock" }
}
