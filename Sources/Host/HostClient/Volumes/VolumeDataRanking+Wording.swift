// Formats and parses the ages of volume copies.

import AgentLogic
import ConfigFiles
import HostSupport
import Identity
import Primitives
import Workloads

extension VolumeDataRanking {
    static let anyAge = "any"

    /// Describes a copy's age, such as `was last in use 12m05s ago` or `is 42s old`.
    package func ageDescription(of copy: DataLocation) -> String {
        if copy.held != nil { return "is \(HumanReadable.duration(seconds: ageInSeconds(of: copy))) old" }
        return ageInSeconds(of: copy).map { "was last in use \(HumanReadable.duration(seconds: $0)) ago" }
            ?? "was last in use at an unknown time"
    }

    /// Returns the `--accept-age` value that accepts `copy`. The age is rounded up, because the copy keeps ageing until the user
    /// runs the command.
    package func acceptAgeOptionValue(for copy: DataLocation) -> String {
        guard let age = ageInSeconds(of: copy) else { return VolumeDataRanking.anyAge }
        if age < 5_400 { return "\((age / 60 + 15) / 10 * 10)m" }
        return age < 172_800 ? "\(age / 3_600 + 1)h" : "\(age / 86_400 + 1)d"
    }

    /// Parses the maximum age of a copy that the user accepts.
    package static func parseAcceptAgeOption(_ text: String) throws(CommandError)
        -> ManualFailoverPlan.AcceptedDataLoss
    {
        if text == anyAge { return .older(seconds: nil) }
        let duration = try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
            try PolicyGrammar.parseDuration(text)
        }
        return .older(seconds: Int(duration.milliseconds / 1_000))
    }
}
