// `mesh-launch --limits`: what can be limited here, for `mesh check` and `mesh apply`. A line each: its name and,
// where it can't be, why and what to do, with tabs between them.

import Glibc

enum LimitSurvey {
    static let subcommand = "--limits"

    static func run() -> Never {
        let places = LimitTargets()
        var text = ""
        for controller in Controller.allCases {
            text += "\(controller)"
            if case .nowhere(let why, let fix) = places.target(of: controller) { text += "\t\(why)\t\(fix)" }
            text += "\n"
        }
        StandardStreams.write(Array(text.utf8), to: 1)
        exit(0)
    }
}
