import Workloads

extension MeshPaths {
    /// The file with the root signing key of a host that has joined the domain. With this key, the host is a manager (it may
    /// invite and remove hosts), or may become one.
    package var managerKeyFile: String { trustDirectory + "/manager.key" }
    /// The file that lists the hosts that were admitted to the domain with this host's root key. The file is in the directory of
    /// this host's certificate authority, and so moves with that directory.
    package var hostsFile: String { issuerDirectory + "/hosts" }
    /// The file with the issuer's invitations, and the hosts that have used them.
    package var invitationsFile: String { issuerDirectory + "/invitations" }
    /// The file with the secrets of open invitations, which the node needs.
    package var invitationSecretsFile: String { tombstonesDirectory + "/invitations" }
    /// The file that lists the tokens that this host has created for containers to join the domain. The tokens' secrets are
    /// stored elsewhere.
    package var guestRegisterFile: String { issuerDirectory + "/guest-tokens" }
    /// The file with the secrets of the tokens that this host has created for containers to join the domain. The node process
    /// needs these secrets.
    package var guestSecretsFile: String { tombstonesDirectory + "/guest-secrets" }
    /// The file with the tokens that let containers join the domain, whichever host created them. Includes the public keys that
    /// verify the tokens.
    package var sharedGuestTokensFile: String { tombstonesDirectory + "/guest-tokens" }
    /// The file in which a container that has joined the domain stores the configuration of its node process, in canonical form.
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
