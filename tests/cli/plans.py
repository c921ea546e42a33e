"""Plans for scripted nodes, and a scripted user who answers the prompt."""

from cluster.cli import consent
from cluster.foundation.consent import EffectKind, Plan, effects_of
from cluster.node.admin.plans import plan_row


def planned(subject="", **texts):
    """The `plan` of a response, with a list of effects for each kind."""
    effects = [effect for kind, lines in texts.items() for effect in effects_of(EffectKind(kind), lines)]
    return {"plan": plan_row(Plan.of(subject, effects))}


def answering(monkeypatch, answer):
    """Answer every prompt, or have no terminal if the answer is None. Returns the list that collects the questions."""
    questions = []

    def prompt(question, **_):
        questions.append(question)
        return answer

    monkeypatch.setattr(consent, "in_terminal", lambda: answer is not None)
    monkeypatch.setattr(consent.typer, "confirm", prompt)
    monkeypatch.setattr(consent.typer, "prompt", prompt)
    return questions
