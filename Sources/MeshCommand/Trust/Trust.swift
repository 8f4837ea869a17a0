import ArgumentParser

struct Trust: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trust", abstract: "See the trust domain of this host, make one, and join one.",
        subcommands: [
            TrustShow.self, TrustInit.self, TrustRequestCommand.self, TrustSign.self, TrustInstall.self,
            TrustRotate.self, TrustPolicyKey.self, TrustOperatorKey.self,
        ])
}
