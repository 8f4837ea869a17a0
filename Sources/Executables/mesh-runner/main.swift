import Runner

RunnerProgram.run(CommandLine.arguments)
