import ArgumentParser

struct Trust: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "trust", abstract: "Show, create and join trust domains.",
        subcommands: [
            TrustShow.self, TrustInit.self, TrustRequestCommand.self, TrustSign.self, TrustInstall.self,
            TrustRotate.self, TrustPolicyKey.self, TrustOperatorKey.self,
        ])
}
