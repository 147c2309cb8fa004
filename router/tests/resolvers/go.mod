module resolvers

go 1.27.0
