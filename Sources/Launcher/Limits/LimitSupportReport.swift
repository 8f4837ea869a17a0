// Implements `mesh-launch --limits`, which tells `mesh check` and `mesh apply` which resources can be limited on this host. It
// prints one line per controller: the name and, if it is unavailable, the reason and the fix, separated by tabs.

import Glibc

enum LimitSupportReport {
    static let subcommand = "--limits"

    static func printReportAndExit() -> Never {
        let places = CgroupLocationResolver()
        var text = ""
        for controller in CgroupController.allCases {
            text += "\(controller)"
            if case .nowhere(let why, let fix) = places.location(for: controller) {
                text += "\t\(why)\t\(fix)"
            }
            text += "\n"
        }
        StandardStreams.write(Array(text.utf8), to: 1)
        exit(0)
    }
}
