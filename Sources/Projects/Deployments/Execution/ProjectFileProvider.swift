import Planning
import Workloads

/// Gives the plan executor access to the project files of a command.
package protocol ProjectFileProvider: AnyObject {
    /// Returns the result that the command asks the planner to achieve. The executor calls this again for each new plan.
    func commandIntent() throws -> PlannerRequest

    func performProjectOperation(_ operation: ProjectOperation, outcomes: inout WorkloadOutcomes) throws

    /// Returns the files that mesh would generate for a volume, which is given as `NAMESPACE/NAME`.
    func generatedFiles(of volume: String) throws -> [EmbeddedFile]

    /// Returns the path from which the content of `path` can currently be read. The result differs from `path` for received files
    /// that aren't installed yet.
    func currentContentPath(for path: String) -> String
}
