"""A case is a function that takes a cluster without nodes, and returns a line about what it has shown."""

CASES = {}


def case(stage, protection=None):
    def register(function):
        function.stage, function.protection = stage, protection
        CASES[function.__name__] = function
        return function

    return register
