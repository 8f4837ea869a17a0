import Workloads

extension MeshPaths {
    /// The root key file of a host that has joined the domain. With this key, the host is a manager or may become one.
    package var managerKeyFile: String { trustDirectory + "/manager.key" }
    /// The file that lists the hosts that this host's root key has admitted. The file is in the issuer's directory, and so moves
    /// with that directory.
    package var hostsFile: String { issuerDirectory + "/hosts" }
    /// The file with the issuer's invitations, and the hosts that have used them.
    package var invitationsFile: String { issuerDirectory + "/invitations" }
    /// The file with the secrets of open invitations, which the node needs.
    package var invitationSecretsFile: String { tombstonesDirectory + "/invitations" }
    /// The file with the guest tokens that this manager has created, without their secrets.
    package var guestRegisterFile: String { issuerDirectory + "/guest-tokens" }
    /// The file with the secrets of this manager's guest tokens, which the node needs.
    package var guestSecretsFile: String { tombstonesDirectory + "/guest-secrets" }
    /// The file with the guest tokens of all managers, including their public keys (verifiers).
    package var sharedGuestTokensFile: String { tombstonesDirectory + "/guest-tokens" }
    /// The file in which a guest stores its node's configuration, in canonical form.
    package var guestNodeFile: String { issuerDirectory + "/guest-node" }
    /// The file that lists the hosts that this host's node has seen.
    package var knownHostsFile: String { tombstonesDirectory + "/hosts" }
    /// The file that lists the DHT nodes that have responded to this host.
    package var dhtNodesFile: String { tombstonesDirectory + "/hash-table" }
    /// The file with this host's zone, as determined by its labels.
    package var zoneFile: String { tombstonesDirectory + "/zone" }
    /// The Unix socket through which sidecars receive connections that arrived at the node's port.
    package var callsSocket: String { nodeDirectory + "/calls.sock" }
}
